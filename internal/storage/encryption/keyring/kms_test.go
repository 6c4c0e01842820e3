package keyring_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
	kms "k8s.io/kms/apis/v2"

	"keelson/internal/storage/encryption/keyring"
)

// fakeKMS is a plugin that encrypts by adding its key to each byte.
type fakeKMS struct {
	kms.UnimplementedKeyManagementServiceServer
	server   *grpc.Server
	listener *bufconn.Listener

	sync.Mutex
	down    error
	state   kms.StatusResponse
	key     byte                       // the current one
	takes   time.Duration              // duration of each call
	encrypt func(*kms.EncryptResponse) // modifies responses
	decrypt error
	calls   map[string]int
}

const annotation = "key.example.com"

func newFakeKMS(t *testing.T) *fakeKMS {
	f := &fakeKMS{server: grpc.NewServer(), listener: bufconn.Listen(64 << 10), calls: map[string]int{}}
	f.rotate(1)
	f.state.Version, f.state.Healthz = "v2", "ok"
	kms.RegisterKeyManagementServiceServer(f.server, f)
	f.serve(t, f.listener)
	return f
}

// serve serves until the test ends.
func (f *fakeKMS) serve(t *testing.T, l net.Listener) {
	ended := make(chan error, 1)
	go func() { ended <- f.server.Serve(l) }()
	t.Cleanup(func() {
		f.server.Stop()
		if err := <-ended; err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			t.Error(err)
		}
	})
}

func (f *fakeKMS) change(to func()) {
	f.Lock()
	defer f.Unlock()
	to()
}

func (f *fakeKMS) rotate(key byte) { f.key, f.state.KeyId = key, keyID(key) }

func keyID(key byte) string { return "kms-key-" + string('0'+key) }

func (f *fakeKMS) dial(ctx context.Context, network, address string) (net.Conn, error) {
	f.Lock()
	defer f.Unlock()
	if network != "unix" || address != "/run/kms.sock" {
		return nil, errors.New("no socket " + address)
	}
	if f.down != nil {
		return nil, f.down
	}
	return f.listener.DialContext(ctx)
}

func (f *fakeKMS) call(ctx context.Context, name string) error {
	var takes time.Duration
	f.change(func() { f.calls[name], takes = f.calls[name]+1, f.takes })
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(takes):
		return nil
	}
}

func (f *fakeKMS) Status(ctx context.Context, _ *kms.StatusRequest) (*kms.StatusResponse, error) {
	if err := f.call(ctx, "status"); err != nil {
		return nil, err
	}
	f.Lock()
	defer f.Unlock()
	return &kms.StatusResponse{Version: f.state.Version, Healthz: f.state.Healthz, KeyId: f.state.KeyId}, nil
}

func (f *fakeKMS) Encrypt(ctx context.Context, r *kms.EncryptRequest) (*kms.EncryptResponse, error) {
	if err := f.call(ctx, "encrypt"); err != nil {
		return nil, err
	}
	f.Lock()
	defer f.Unlock()
	a := &kms.EncryptResponse{
		Ciphertext:  add(r.Plaintext, f.key),
		KeyId:       keyID(f.key),
		Annotations: map[string][]byte{annotation: {f.key, 0xff}},
	}
	if f.encrypt != nil {
		f.encrypt(a)
	}
	return a, nil
}

func (f *fakeKMS) Decrypt(ctx context.Context, r *kms.DecryptRequest) (*kms.DecryptResponse, error) {
	if err := f.call(ctx, "decrypt"); err != nil {
		return nil, err
	}
	f.Lock()
	defer f.Unlock()
	key := r.Annotations[annotation]
	switch {
	case f.decrypt != nil:
		return nil, f.decrypt
	case len(key) != 2 || key[1] != 0xff || r.KeyId != keyID(key[0]) || r.Uid == "":
		return nil, errors.New("not what Encrypt returned")
	}
	return &kms.DecryptResponse{Plaintext: add(r.Ciphertext, -key[0])}, nil
}

func add(b []byte, key byte) []byte {
	b = bytes.Clone(b)
	for i := range b {
		b[i] += key
	}
	return b
}

const kmsSource = "kms:unix:///run/kms.sock"

func TestKMS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		o := s.options(kmsSource)
		o.Rotation = time.Hour
		r, err := keyring.Open(t.Context(), o)
		s.must(err)
		ctx, cancel := context.WithCancel(t.Context())
		go r.Run(ctx)
		one := s.encrypt(r.Keys())
		if got := r.Status(); got.Key != keyID(1) || got.DataKeys != 1 || got.Err != nil || got.Source != "kms" ||
			!got.Encrypting {
			t.Errorf("Status() = %+v, want encryption under KMS key 1 with one data key and no error", got)
		}

		s.kms.change(func() { s.kms.rotate(2) })
		s.pass(time.Minute + time.Second)
		if got := r.Status(); got.Key != keyID(2) || got.DataKeys != 1 {
			t.Errorf("Status() after a rotation in the KMS = %+v, want key 2 and one data key", got)
		}

		// A running member does not need the KMS, even when a rotation is due.
		s.kms.change(func() { s.kms.down = errors.New("connection refused") })
		s.pass(2 * time.Hour)
		if got := r.Status(); got.Key != keyID(2) || got.DataKeys != 1 || got.Err == nil || got.Failures < 700 {
			t.Errorf("Status() without the KMS = %+v, want key 2, one data key, an error and at least 700 failures",
				got)
		}
		two := s.encrypt(r.Keys())
		if n := s.logged("goes on with its data keys"); n != 1 {
			t.Errorf("the KMS failure was logged %d times, want 1", n)
		}
		s.kms.change(func() { s.kms.down = nil })
		s.pass(11 * time.Second)
		if got := r.Status(); got.DataKeys != 2 || got.Err != nil || got.Age > 11*time.Second {
			t.Errorf("Status() after the KMS recovered = %+v, want 2 data keys, a recent one, and no error", got)
		}
		s.canRead(r.Keys(), one, two, s.encrypt(r.Keys()))
		s.canRead(s.start(kmsSource).Keys(), one, two)
		cancel()

		entries, err := keyring.Describe(s.disk, memberDir)
		if err != nil || len(entries) != 2 || entries[0].Key != keyID(2) || entries[0].Annotations[annotation] == nil {
			t.Errorf("Describe = %+v, %v; want 2 entries, the first under key 2 with an annotation", entries, err)
		}
	})
}

// TestUnixSocket checks that a plugin is called over a real socket.
func TestUnixSocket(t *testing.T) {
	dir, err := os.MkdirTemp("", "kms") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	l, err := net.Listen("unix", dir+"/socket")
	if err != nil {
		t.Fatal(err)
	}
	s := newHarness(t)
	s.kms.serve(t, l)
	o := s.options("kms:unix://" + filepath.ToSlash(dir) + "/socket")
	o.Dial = nil
	r, err := keyring.Open(t.Context(), o)
	s.must(err)
	s.canRead(r.Keys(), s.encrypt(r.Keys()))
}

// TestKMSLater checks that Open waits a few minutes for the plugin, whose container may start later.
func TestKMSLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		for _, what := range []string{"a new member", "a member that restarts"} {
			s.kms.down = errors.New("no such file or directory")
			time.AfterFunc(time.Minute, func() { s.kms.change(func() { s.kms.down = nil }) })
			asked, begin, before := 0, time.Now(), s.logs.Len()
			o := s.options(kmsSource)
			o.AskForTime = func() { asked++ }
			if _, err := keyring.Open(t.Context(), o); err != nil {
				t.Fatalf("%s: Open failed: %v", what, err)
			}
			if took := time.Since(begin); took < time.Minute || took > time.Minute+6*time.Second || asked < 12 {
				t.Errorf("%s started after %v and asked %d times for more", what, took, asked)
			}
			if line := s.logs.All()[before]; !strings.Contains(line.ContextMap()["error"].(string), "no such file") {
				t.Errorf("%s: log entry = %v, want an error containing \"no such file\"", what, line)
			}
		}
		s.kms.down = errors.New("no such file or directory")
		begin := time.Now()
		if got := s.failure(
			kmsSource,
		); !strings.Contains(got, `encrypted under the key "kms-key-1" (kms)`) ||
			!strings.Contains(got, "no such file") {
			t.Errorf("error = %q, want it to name kms-key-1 and contain \"no such file\"", got)
		}
		if took := time.Since(begin); took < 5*time.Minute || took > 6*time.Minute {
			t.Errorf("Open gave up after %v, want 5 to 6 minutes", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := keyring.Open(ctx, s.options(kmsSource)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Open with an expired context: got %v, want DeadlineExceeded", err)
		}
	})
}

// TestBadKMS checks that a misbehaving plugin causes an error and that its data key is not used.
func TestBadKMS(t *testing.T) {
	for _, c := range []struct {
		what, want string
		change     func(f *fakeKMS)
	}{
		{"slow", "no response within 3s", func(f *fakeKMS) { f.takes = 4 * time.Second }},
		{"old", `speaks version "v1beta1"`, func(f *fakeKMS) { f.state.Version = "v1beta1" }},
		{"unhealthy", `not healthy: "sealed"`, func(f *fakeKMS) { f.state.Healthz = "sealed" }},
		{"no key ID", "key_id of 0 bytes", func(f *fakeKMS) { f.state.KeyId = "" }},
		{"long key ID", "key_id of 1024 bytes", func(f *fakeKMS) { f.state.KeyId = strings.Repeat("k", 1024) }},
		{"wrong key ID", `its status has "other"`, func(f *fakeKMS) { f.state.KeyId = "other" }},
		{
			"no ciphertext",
			"ciphertext of 0 bytes",
			func(f *fakeKMS) { f.encrypt = func(a *kms.EncryptResponse) { a.Ciphertext = nil } },
		},
		{
			"long ciphertext",
			"ciphertext of 1024 bytes",
			func(f *fakeKMS) { f.encrypt = func(a *kms.EncryptResponse) { a.Ciphertext = make([]byte, 1024) } },
		},
		{"bad annotation", "not a domain name", func(f *fakeKMS) { f.encrypt = func(a *kms.EncryptResponse) { a.Annotations["version"] = nil } }},
		{"long annotation", "annotations of", func(f *fakeKMS) {
			f.encrypt = func(a *kms.EncryptResponse) { a.Annotations["a.b"] = make([]byte, 32<<10) }
		}},
		{
			"may not decrypt",
			"cannot be decrypted: decrypt: no permission",
			func(f *fakeKMS) { f.decrypt = errors.New("no permission") },
		},
		{
			"decrypts wrongly",
			"something else",
			func(f *fakeKMS) { f.encrypt = func(a *kms.EncryptResponse) { a.Ciphertext[5]++ } },
		},
	} {
		t.Run(c.what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newHarness(t)
				s.kms.change(func() { c.change(s.kms) })
				if got := s.failure(kmsSource); !strings.Contains(got, c.want) {
					t.Errorf("error = %q, want it to contain %q", got, c.want)
				}
				if entries, err := keyring.Describe(s.disk, memberDir); entries != nil || err != nil {
					t.Errorf("%d data keys are in the keyring, error %v", len(entries), err)
				}
			})
		})
	}
}

// TestKMSRotatesBetweenCalls checks that if the key changes between Status and Encrypt, the first
// attempt fails and the next one works.
func TestKMSRotatesBetweenCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		s.kms.encrypt = func(a *kms.EncryptResponse) {
			s.kms.rotate(2)
			a.KeyId, s.kms.encrypt = keyID(2), nil
		}
		r := s.start(kmsSource)
		if got := r.Status(); got.Key != keyID(2) || s.kms.calls["encrypt"] != 2 {
			t.Errorf("Status() = %+v after KMS calls %v, want key 2 after 2 encrypt calls", got, s.kms.calls)
		}
	})
}
