package e2e

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	kms "k8s.io/kms/apis/v2"

	keelsonv1 "keelson/api/keelson/v1"
)

const encryptionKey = "first:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n"

// TestEncryption kills a member repeatedly under load, while encryption is on, off, and being
// switched. Nothing is lost, and no file of an encrypted member contains a key in plaintext.
func TestEncryption(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	rng := seeded(t)
	keys := filepath.Join(t.TempDir(), "keys")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(keys, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const first, second = encryptionKey, "second:HxwdGhsYGRYXFBUSExAREg8NDgsMCQoHCAUGAwQBAgA=\n"
	write(first)
	m := startMember(t, "--snapshot-count=150", "--snapshot-catchup-entries=50", "--max-wals=1")
	common, led := m.args, newLedger()
	const encrypted, off = keelsonv1.EncryptionStatusResponse_ENCRYPTED, keelsonv1.EncryptionStatusResponse_OFF
	for round, c := range []struct {
		key string
		end keelsonv1.EncryptionStatusResponse_State
	}{{"", off}, {"file:" + keys, encrypted}, {"plain,file:" + keys, off}, {"", off}} {
		m.kill()
		m.args = append(common[:len(common):len(common)], "--encryption-key="+c.key, "--encryption-key-refresh=1s")
		m.start()
		crashRound(t, m, led, rng, round)
		if t.Failed() {
			return
		}
		operations := keelsonv1.NewOperationsClient(m.conn())
		eventually(t, "all files are converted", func() bool {
			status, err := operations.EncryptionStatus(testContext(t), &keelsonv1.EncryptionStatusRequest{})
			return err == nil && status.State == c.end
		})
		if c.end == encrypted {
			write(second + first)
			m.Log.Await(t, `the key that protects this member is now \"second\"`)
			write(second)
			m.kill()
			for _, name := range dataFiles(t, m.dir) {
				if b := must(os.ReadFile(name))(t); bytes.Contains(b, []byte("/leased")) || bytes.Contains(b, []byte("/twin")) {
					t.Errorf("%s contains a key name in plaintext", name)
				}
			}
			m.args = common
			m.launch()
			if m.awaitReady() {
				t.Fatal("it starts without the key")
			}
			m.awaitExit()
			if code, said := m.Cmd.ProcessState.ExitCode(), m.Log.String(); code != 1 ||
				!strings.Contains(said, `is encrypted under the key "second" (file); start with --encryption-key and that key`) {
				t.Errorf("without the key it ended with code %d:\n%s", code, said)
			}
		}
	}
}

// kmsPlugin is a KMS plugin for one key.
type kmsPlugin struct {
	kms.UnimplementedKeyManagementServiceServer
}

func (kmsPlugin) Status(context.Context, *kms.StatusRequest) (*kms.StatusResponse, error) {
	return &kms.StatusResponse{Version: "v2", Healthz: "ok", KeyId: "one"}, nil
}

func (kmsPlugin) Encrypt(_ context.Context, r *kms.EncryptRequest) (*kms.EncryptResponse, error) {
	return &kms.EncryptResponse{Ciphertext: append([]byte("wrapped"), r.Plaintext...), KeyId: "one"}, nil
}

func (kmsPlugin) Decrypt(_ context.Context, r *kms.DecryptRequest) (*kms.DecryptResponse, error) {
	text, ok := bytes.CutPrefix(r.Ciphertext, []byte("wrapped"))
	if !ok {
		return nil, errors.New("not what Encrypt returned")
	}
	return &kms.DecryptResponse{Plaintext: text}, nil
}

// TestLatePlugin checks that a member waits for the KMS plugin at startup, and does not need it later. In
// Kubernetes the plugin may be a static pod that starts after the member.
func TestLatePlugin(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	dir := must(os.MkdirTemp("", "kms"))(t) // the path of a socket must be short
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "socket")
	m := newMember(t, filepath.Join(t.TempDir(), "data"), "--encryption-key=kms:unix://"+socket)
	for range 2 { // a new member, and one that restarts
		m.launch()
		m.Log.Await(t, "waiting for the KMS")
		plugin := grpc.NewServer()
		kms.RegisterKeyManagementServiceServer(plugin, kmsPlugin{})
		l := must(net.Listen("unix", socket))(t)
		ended := make(chan error, 1)
		go func() { ended <- plugin.Serve(l) }()
		if !m.awaitReady() {
			t.Fatalf("the member did not start:\n%s", m.Log.Tail(20))
		}
		plugin.Stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		ctx, cli := testContext(t), m.client()
		must(cli.Put(ctx, "k", "v"))(t)
		if r := must(cli.Get(ctx, "k"))(t); len(r.Kvs) != 1 {
			t.Errorf("Get returned %v, want one key", r)
		}
		m.terminate()
	}
}
