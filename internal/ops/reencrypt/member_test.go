package reencrypt_test

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/app"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/ops/reencrypt"
	"keelson/internal/server/caller"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/telemetry/observability"
)

// harness starts a member several times on the same disk, with different keys. Its tests run in a
// synctest bubble, so waiting takes no time.
type harness struct {
	*app.Member
	t       *testing.T
	disk    *memfs.Mem
	metrics *prometheus.Registry
}

var keys = []byte("a:" + base64.StdEncoding.EncodeToString(make([]byte, 32)))

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newHarness writes the file "keys" with the key "a".
func newHarness(t *testing.T) *harness {
	s := &harness{t: t, disk: memfs.NewMem()}
	must(t, vfs.WriteFile(s.disk, "keys", keys))
	return s
}

// start starts the member with the given value for --encryption-key.
func (s *harness) start(key string) {
	s.t.Helper()
	cfg := config.Default()
	cfg.DataDir, cfg.Encryption.Key = "data", key
	s.metrics = prometheus.NewRegistry()
	m, err := app.StartMember(s.t.Context(), &cfg, app.Outside{
		FS:      s.disk,
		Clock:   clock.Real{},
		Logger:  zap.NewNop(),
		Rand:    rand.New(rand.NewPCG(1, 2)),
		Metrics: observability.NewMetrics(s.metrics, observability.MetricsOptions{}),
		LockDB:  func(string, time.Duration) (io.Closer, error) { return io.NopCloser(nil), nil },
		Sizes: app.Sizes{
			WALSegmentBytes:    16 << 10,
			RevlogSegmentBytes: 8 << 10,
			RevlogTailBytes:    1 << 10,
			CheckpointBytes:    12 << 10,
		},
	})
	must(s.t, err)
	s.Member = m
	<-m.Server.Ready()
}

func (s *harness) stop() {
	s.t.Helper()
	must(s.t, s.Stop())
}

// put writes enough for several segments, sidecars and checkpoints.
func (s *harness) put() {
	s.t.Helper()
	for i := range 100 {
		_, err := caller.Whole(s.Server.Put(caller.Blocking(s.t.Context()),
			&wire.PutRequest{Key: []byte{byte(i)}, Value: make([]byte, 300)}))
		must(s.t, err)
	}
}

func (s *harness) status() *keelsonv1.EncryptionStatusResponse {
	s.t.Helper()
	r, err := s.Conversion.EncryptionStatus(s.t.Context(), nil)
	must(s.t, err)
	return r
}

// wantMetrics compares all metrics of encryption at rest, which are sorted by name.
func (s *harness) wantMetrics(want ...float64) {
	s.t.Helper()
	families, err := s.metrics.Gather()
	must(s.t, err)
	var got []float64
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "keelson_encryption_") {
			m := f.GetMetric()[0]
			got = append(got, m.GetGauge().GetValue()+m.GetCounter().GetValue())
		}
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("metrics %v, want %v", got, want)
	}
}

// await waits until the files reach the expected state.
func (s *harness) await(want keelsonv1.EncryptionStatusResponse_State) {
	s.t.Helper()
	for end := time.Now().Add(time.Hour); ; <-time.After(time.Second) {
		r := s.status()
		if r.State == want {
			return
		}
		if time.Now().After(end) {
			s.t.Fatalf("after an hour: %v, want %v", r, want)
		}
	}
}

const (
	off        = keelsonv1.EncryptionStatusResponse_OFF
	encrypting = keelsonv1.EncryptionStatusResponse_ENCRYPTING
	encrypted  = keelsonv1.EncryptionStatusResponse_ENCRYPTED
	rotating   = keelsonv1.EncryptionStatusResponse_ROTATING
	decrypting = keelsonv1.EncryptionStatusResponse_DECRYPTING
)

// TestRun checks that encryption is switched on, the data key is rotated, and encryption is switched off. Each
// time all files are converted while the member runs.
func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		s.start("")
		s.put()
		if r := s.status(); r.State != off || r.PlaintextFiles == 0 || r.PlaintextBytes == 0 || r.EncryptedBytes != 0 ||
			r.KeyId != "" {
			t.Errorf("status without a key = %v, want state off and only plaintext", r)
		}
		var rejected *errs.Error
		if _, err := s.Conversion.RotateKeys(
			t.Context(),
			nil,
		); !errors.As(err, &rejected) ||
			rejected.Code != errs.FailedPrecondition {
			t.Errorf("a new data key without an outer one: %v", err)
		}
		s.wantMetrics()
		s.stop()

		s.start("file:keys")
		s.await(encrypted)
		r := s.status()
		if r.PlaintextBytes != 0 || r.PlaintextFiles != 0 || r.OutdatedBytes != 0 || r.EncryptedBytes == 0 ||
			r.KeyId != "a" ||
			r.Source != "file" ||
			r.DataKeys != 2 {
			t.Errorf("status = %v, want everything encrypted, and two data keys under file key a", r)
		}

		const week = 7 * 24 * 3600
		age := func() float64 { return float64(s.status().NewestDataKeySeconds) }
		must(t, vfs.WriteFile(s.disk, "keys", nil))
		<-time.After(90 * time.Second)         // the key file is read each minute
		s.wantMetrics(age(), week, 1, 1, 0, 0) // rotation, enabled, errors, source up, plaintext
		must(t, vfs.WriteFile(s.disk, "keys", keys))
		<-time.After(time.Minute)
		s.wantMetrics(age(), week, 1, 1, 1, 0)

		rotated, err := s.Conversion.RotateKeys(t.Context(), nil)
		must(t, err)
		if rotated.DataKey != 3 {
			t.Errorf("DataKey after rotation = %d, want 3", rotated.DataKey)
		}
		s.await(encrypted)
		s.stop()

		s.start("plain,file:keys")
		s.await(off)
		s.stop()
		s.start("") // the key is no longer needed
		s.stop()
	})
}

// TestStates checks that the state follows from the keyring and the files.
func TestStates(t *testing.T) {
	s := newHarness(t)
	dirs := datadir.Of("data", "")
	must(t, s.disk.MkdirAll(dirs.Checkpoints))
	ring := func(spec string) *keyring.Ring {
		sources, err := keyring.ParseSources(spec)
		must(t, err)
		r, err := keyring.Open(
			t.Context(),
			keyring.Options{FS: s.disk, Member: dirs.Member, Sources: sources, Clock: clock.Real{}, Logger: zap.NewNop()},
		)
		must(t, err)
		return r
	}
	check := func(r *keyring.Ring, want keelsonv1.EncryptionStatusResponse_State) {
		t.Helper()
		m := reencrypt.New(
			reencrypt.Config{Ring: r, FS: s.disk, Dirs: dirs, CheckRoot: func(context.Context) error { return nil }},
		)
		if got, err := m.EncryptionStatus(t.Context(), nil); err != nil || got.State != want {
			t.Errorf("EncryptionStatus() = %v, %v; want state %v", got, err, want)
		}
	}
	write := func(r *keyring.Ring) {
		must(t, vfs.WriteFile(encryption.FS{FS: s.disk, Keys: r.Keys()}, dirs.Checkpoints+"/1.ckpt", []byte("state")))
	}

	write(nil)
	check(nil, off)
	r := ring("file:keys")
	check(r, encrypting)
	write(r)
	check(r, encrypting) // plaintext is still accepted
	must(t, r.MakeStrict(t.Context()))
	check(r, rotating)
	write(r)
	check(r, encrypted)
	must(t, r.Rotate(t.Context()))
	check(r, rotating)
	write(r)
	check(r, encrypted)
	r = ring("plain,file:keys")
	check(r, decrypting)
	write(r)
	check(r, decrypting) // startup still needs the outer key
	must(t, r.Forget(func(uint32) bool { return false }))
	check(r, off)
	check(ring(""), off)
}

// TestRights checks that if authentication is on, only users with the role root may call the methods.
func TestRights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		s.start("file:keys")
		defer s.stop()
		for _, r := range []struct {
			kind wire.Kind
			msg  proto.Message
		}{
			{wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: "root", Options: &authpb.UserAddOptions{NoPassword: true}}},
			{wire.KindAuthUserGrantRole, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
			{wire.KindAuthEnable, &pb.AuthEnableRequest{}},
		} {
			_, _, err := s.Server.Users.AuthRequest(t.Context(), r.kind, r.msg)
			must(t, err)
		}
		for _, row := range []struct {
			ctx  context.Context
			want error
		}{{t.Context(), errs.ErrUserEmpty}, {caller.AsRoot(t.Context()), nil}} {
			_, err := s.Conversion.EncryptionStatus(row.ctx, nil)
			_, err2 := s.Conversion.RotateKeys(row.ctx, nil)
			if !errors.Is(err, row.want) || !errors.Is(err2, row.want) {
				t.Errorf("%v and %v, want %v", err, err2, row.want)
			}
		}
	})
}
