package config

import (
	"strings"
	"testing"
)

func TestLocalAddress(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"", ""},
		{"--initial-advertise-peer-urls=http://10.0.0.1:2380 --initial-cluster=default=http://10.0.0.1:2380", ""},
		{"--feature-gates=SetMemberLocalAddr=true", ""},
		{"--feature-gates=SetMemberLocalAddr=true --initial-advertise-peer-urls=http://127.0.0.1:1,http://h:2,http://[::]:3,http://10.0.0.1:4,http://10.0.0.2:5" +
			" --initial-cluster=default=http://127.0.0.1:1", "10.0.0.1"},
		{"--feature-gates=SetMemberLocalAddr=true --initial-advertise-peer-urls=http://[2001:db8::1]:4 --initial-cluster=default=http://[2001:db8::1]:4", "2001:db8::1"},
	} {
		cfg, out := parse(c.args, nil, "")
		if out.Err != nil || out.Done {
			t.Fatalf("parse(%q) = %+v, want a valid configuration", c.args, out)
		}
		if got := cfg.LocalAddress(); got != c.want {
			t.Errorf("%s: LocalAddress() = %q, want %q", c.args, got, c.want)
		}
	}
}

func TestOpenPeerURLs(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"", ""},
		{"--listen-peer-urls=http://127.0.0.1:1,http://[::1]:2,unix://sock", ""},
		{"--listen-peer-urls=http://127.0.0.1:1,http://10.0.0.1:2,http://0.0.0.0:3", "http://0.0.0.0:3 http://10.0.0.1:2"},
		{"--listen-peer-urls=https://10.0.0.1:2 --peer-cert-file=c --peer-key-file=k", "https://10.0.0.1:2"},
		{"--listen-peer-urls=https://10.0.0.1:2 --peer-cert-file=c --peer-key-file=k --peer-client-cert-auth", ""},
		{"--listen-peer-urls=https://10.0.0.1:2 --peer-cert-file=c --peer-key-file=k --peer-trusted-ca-file=a", ""},
	} {
		cfg, out := parse(c.args, nil, "")
		if out.Err != nil || out.Done {
			t.Fatalf("parse(%q) = %+v, want a valid configuration", c.args, out)
		}
		if got := strings.Join(cfg.OpenPeerURLs(), " "); got != c.want {
			t.Errorf("%s: OpenPeerURLs() = %q, want %q", c.args, got, c.want)
		}
	}
}

func TestHideSecrets(t *testing.T) {
	args := strings.Fields(
		"etcd --discovery-password=a=b -discovery-password=x --name=n --discovery-password y discovery-password z --discovery-password",
	)
	want := "etcd --discovery-password=*** -discovery-password=*** --name=n --discovery-password *** discovery-password z --discovery-password"
	if got := strings.Join(HideSecrets(args), " "); got != want || args[1] != "--discovery-password=a=b" {
		t.Errorf("HideSecrets = %q, want %q and the input unchanged", got, want)
	}
}

func TestHideSplitBackupKey(t *testing.T) {
	got := strings.Join(HideSecrets([]string{"--backup-key", "#", "keelson-signing-key:", "seed", "age1"}), " ")
	if want := "--backup-key *** keelson-signing-key: *** age1"; got != want {
		t.Errorf("HideSecrets = %q, want %q", got, want)
	}
}
