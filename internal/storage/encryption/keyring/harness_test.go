package keyring_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
)

const (
	memberDir = "data/member"
	keyFile   = "etc/keys"
	day       = 24 * time.Hour
	week      = 7 * day
)

// harness has the disk of a member and the sources of its outer keys. Most tests run it in a synctest
// bubble, so waiting takes no time.
type harness struct {
	t    *testing.T
	disk *memfs.Mem
	env  map[string]string
	kms  *fakeKMS
	logs *observer.ObservedLogs
	core zapcore.Core

	hasData bool // the member has plaintext files from before its first key
}

func newHarness(t *testing.T) *harness {
	s := &harness{t: t, disk: memfs.NewMem(), env: map[string]string{}, kms: newFakeKMS(t)}
	s.core, s.logs = observer.New(zap.InfoLevel)
	for _, dir := range []string{"data", memberDir, memberDir + "/snap", "etc"} {
		s.must(s.disk.MkdirAll(dir))
		s.must(s.disk.SyncDir("."))
		s.must(s.disk.SyncDir("data"))
	}
	t.Cleanup(func() {
		for _, l := range s.logs.All() {
			text, err := json.Marshal(l.ContextMap())
			s.must(err)
			s.noSecret(l.Message + string(text))
		}
	})
	return s
}

func (s *harness) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// pass waits in the bubble.
func (s *harness) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// secret returns the text of an outer key. All begin with the same bytes, which noSecret looks for.
func secret(id string) string {
	return base64.StdEncoding.EncodeToString([]byte(strings.Repeat("secret "+id, 32)[:32]))
}

func (s *harness) noSecret(text string) {
	s.t.Helper()
	if strings.Contains(text, secret("")[:8]) || strings.Contains(text, "secret ") {
		s.t.Errorf("a secret is in %q", text)
	}
}

func keyText(ids ...string) string {
	var lines strings.Builder
	for _, id := range ids {
		fmt.Fprintf(&lines, "%s:%s\n", id, secret(id))
	}
	return lines.String()
}

// setKeys replaces the key file.
func (s *harness) setKeys(ids ...string) {
	s.t.Helper()
	s.must(vfs.WriteFile(s.disk, keyFile, []byte(keyText(ids...))))
	s.must(s.disk.SyncDir("etc"))
}

func (s *harness) options(spec string) keyring.Options {
	s.t.Helper()
	sources, err := keyring.ParseSources(spec)
	s.must(err)
	return keyring.Options{
		FS: s.disk, Member: memberDir, Sources: sources, Clock: clock.Real{}, Logger: zap.New(s.core),
		Getenv: func(name string) string { return s.env[name] },
		RunProgram: func(_ context.Context, program string, _ []string) ([]byte, error) {
			return []byte("printed:" + secret(program)), nil
		},
		Dial: s.kms.dial, Refresh: time.Minute, Rotation: week, DataDirs: []string{"data"}, Empty: !s.hasData,
	}
}

// start opens the keyring, and does the first step of Run.
func (s *harness) start(spec string) *keyring.Ring {
	s.t.Helper()
	r, err := keyring.Open(s.t.Context(), s.options(spec))
	s.must(err)
	if r != nil {
		keyring.Refresh(r, s.t.Context())
	}
	return r
}

// failure returns the error with which startup fails.
func (s *harness) failure(spec string) string {
	s.t.Helper()
	_, err := keyring.Open(s.t.Context(), s.options(spec))
	if err == nil {
		s.t.Fatalf("startup with %q succeeded, want an error", spec)
	}
	s.noSecret(err.Error())
	return err.Error()
}

// logged returns the number of log lines that contain the given text.
func (s *harness) logged(text string) (n int) {
	for _, l := range s.logs.All() {
		if strings.Contains(l.Message, text) {
			n++
		}
	}
	return n
}

// sample is the start of an encrypted file.
type sample []byte

var header = []byte("header")

func (s *harness) encrypt(keys *encryption.Keys) sample {
	s.t.Helper()
	_, info, err := keys.NewFile(header)
	s.must(err)
	if info == nil {
		s.t.Fatal("new files are plaintext")
	}
	return info
}

func (s *harness) number(f sample) uint32 {
	s.t.Helper()
	n, err := encryption.DataKeyNumber(header, f)
	s.must(err)
	return n
}

func (s *harness) canRead(keys *encryption.Keys, files ...sample) {
	s.t.Helper()
	for _, f := range files {
		if _, err := keys.OpenFile(header, f); err != nil {
			s.t.Errorf("a file under data key %d: %v", s.number(f), err)
		}
	}
}

func (s *harness) checkpoint(name string, keys *encryption.Keys) {
	s.t.Helper()
	files := encryption.FS{FS: s.disk, Keys: keys}
	s.must(vfs.WriteFile(files, memberDir+"/snap/"+name, []byte("state")))
}
