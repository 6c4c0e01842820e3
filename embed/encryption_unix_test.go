//go:build unix

package embed_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"keelson/embed"
)

// TestEncryptionKey checks that the configuration file can name a program or a variable as the key source.
func TestEncryptionKey(t *testing.T) {
	const key = "id:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	program := filepath.Join(t.TempDir(), "get-keys")
	if err := os.WriteFile(program, []byte("#!/bin/sh\necho "+key+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KEELSON_TEST_KEYS", key)
	dir := t.TempDir()
	for _, source := range []string{"command:" + program, "env:KEELSON_TEST_KEYS"} {
		file := filepath.Join(t.TempDir(), "config.yaml")
		if err := os.WriteFile(file, []byte("encryption-key: "+source+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := embed.ConfigFromFile(file)
		if err != nil {
			t.Fatal(err)
		}
		addresses := memberConfig(t, "default")
		c.Dir, c.LogLevel, c.InitialCluster = dir, "error", addresses.InitialCluster
		c.ListenClientUrls, c.ListenPeerUrls = addresses.ListenClientUrls, addresses.ListenPeerUrls
		c.AdvertisePeerUrls = addresses.AdvertisePeerUrls
		e, err := embed.StartEtcd(c)
		if err != nil {
			t.Fatalf("StartEtcd with key source %s: %v", source, err)
		}
		<-e.Server.ReadyNotify()
		e.Close()
		if b, err := os.ReadFile(
			filepath.Join(dir, "member", "keyring"),
		); err != nil ||
			!strings.Contains(string(b), `"key":"id"`) {
			t.Errorf("%s: keyring = %q, %v; want it to name the key \"id\"", source, b, err)
		}
	}
}
