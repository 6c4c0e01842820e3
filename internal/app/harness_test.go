package app

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime/pprof"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/mvcc"
	"keelson/internal/telemetry/observability"
)

const dataDir = "d.etcd"

// smallSizes are so small that a few hundred writes need new segments and checkpoints.
var smallSizes = Sizes{
	WALSegmentBytes:    16 << 10,
	RevlogSegmentBytes: 8 << 10,
	RevlogTailBytes:    1 << 10,
	CheckpointBytes:    12 << 10,
	IndexRecords:       1,
	IndexBytes:         1,
}

// patience is the timeout for operations that normally complete immediately.
const patience = time.Minute

// openMember starts a member without waiting until it is ready.
func openMember(fs vfs.FS, sizes Sizes, adjust func(*config.Config)) (*Member, error) {
	return openLogged(fs, sizes, zap.NewNop(), adjust)
}

func openLogged(fs vfs.FS, sizes Sizes, logger *zap.Logger, adjust func(*config.Config)) (*Member, error) {
	cfg := config.Default()
	cfg.DataDir = dataDir
	cfg.Raft.SnapshotCatchUpEntries = 10
	if adjust != nil {
		adjust(&cfg)
	}
	return StartMember(context.Background(), &cfg, Outside{
		FS: fs, Clock: clock.Real{}, Logger: logger, Sizes: sizes,
		Metrics: observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{Clock: clock.Real{}}),
		Rand:    rand.New(rand.NewPCG(1, 2)),
		LockDB:  noEtcd,
		Getenv:  keyIn,
	})
}

// keyIn is an environment for --encryption-key. Each variable holds one key, whose ID is the name of the variable.
func keyIn(variable string) string {
	secret := sha256.Sum256([]byte(variable))
	return variable + ":" + base64.StdEncoding.EncodeToString(secret[:])
}

// noEtcd is a LockDB for simulated disks.
func noEtcd(string, time.Duration) (io.Closer, error) { return io.NopCloser(nil), nil }

// awaitReady waits until the member serves. The error for a timeout includes the member's raft state and the stacks
// of all goroutines, because such a failure may be too rare to reproduce.
func awaitReady(m *Member) error {
	select {
	case <-m.Server.Ready():
		return nil
	case err := <-m.Server.Failure():
		return err
	case <-time.After(patience):
		var stacks bytes.Buffer
		_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // writing to a buffer cannot fail
		return fmt.Errorf("the member is not ready after %v: raft state %+v, committed %d, applied %d, %d members\n%s",
			patience, m.replica.State(), m.replica.Committed(), m.Server.Applied(),
			len(m.Server.Machine().Members.All()), &stacks)
	}
}

func startMember(t testing.TB, fs vfs.FS) *Member {
	return startSized(t, fs, Sizes{}, nil)
}

func startSized(t testing.TB, fs vfs.FS, sizes Sizes, adjust func(*config.Config)) *Member {
	t.Helper()
	m, err := openMember(fs, sizes, adjust)
	must(t, err)
	must(t, awaitReady(m))
	return m
}

func stopMember(t testing.TB, m *Member) {
	t.Helper()
	must(t, m.Stop())
}

// request is an encoded client request together with its kind.
type request struct {
	kind wire.Kind
	msg  proto.Message
}

func (r request) body(t testing.TB) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(r.msg)
	must(t, err)
	return b
}

func (r request) String() string { return fmt.Sprintf("%T{%v}", r.msg, r.msg) }

// send sends the request to the server, as package rpc would.
func (r request) send(ctx context.Context, t testing.TB, m *Member) (resp []byte, err error) {
	var f *wire.Frame
	s, body := m.Server, r.body(t)
	switch r.kind {
	case wire.KindPut:
		var q wire.PutRequest
		must(t, q.UnmarshalWire(body))
		if err := s.Space.CheckQuota(ctx, state.PutCost(&q)); err != nil {
			return nil, err
		}
		f, err = caller.Whole(s.Put(caller.Blocking(ctx), &q))
	case wire.KindDeleteRange:
		var q wire.DeleteRangeRequest
		must(t, q.UnmarshalWire(body))
		f, err = caller.Whole(s.DeleteRange(caller.Blocking(ctx), &q))
	case wire.KindTxn:
		var q wire.TxnRequest
		must(t, q.UnmarshalWire(body))
		if err := s.Space.CheckQuota(ctx, state.TxnCost(&q)); err != nil {
			return nil, err
		}
		f, err = caller.Whole(s.Txn(caller.Blocking(ctx), &q))
	case wire.KindCompaction:
		var q wire.CompactionRequest
		must(t, q.UnmarshalWire(body))
		f, err = s.Compact(ctx, &q)
	case wire.KindRange:
		var q wire.RangeRequest
		must(t, q.UnmarshalWire(body))
		f, err = caller.Whole(s.Reads.Range(caller.Blocking(ctx), &q))
	case wire.KindLeaseGrant:
		var q wire.LeaseGrantRequest
		must(t, q.UnmarshalWire(body))
		_, err = s.LeaseGrant(caller.Blocking(ctx), &q)
	case wire.KindLeaseRevoke:
		var q wire.LeaseRevokeRequest
		must(t, q.UnmarshalWire(body))
		_, err = s.LeaseRevoke(caller.Blocking(ctx), &q)
	case wire.KindAlarm:
		_, err = s.Maintenance.Alarm(ctx, r.msg.(*pb.AlarmRequest))
	default:
		t.Fatalf("unsupported request kind %d", r.kind)
	}
	if f != nil && err == nil {
		resp = bytes.Clone(f.Bytes())
		f.Free()
	}
	return resp, err
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func put(t testing.TB, m *Member, key, value string) int64 {
	t.Helper()
	b, err := request{wire.KindPut, &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}.send(t.Context(), t, m)
	must(t, err)
	var res pb.PutResponse
	must(t, proto.Unmarshal(b, &res))
	return res.Header.Revision
}

func get(t testing.TB, m *Member, key string) *pb.RangeResponse {
	t.Helper()
	b, err := request{wire.KindRange, &pb.RangeRequest{Key: []byte(key)}}.send(t.Context(), t, m)
	must(t, err)
	var res pb.RangeResponse
	must(t, proto.Unmarshal(b, &res))
	return &res
}

// everything renders all client-visible state as text, so that two states can be compared.
func everything(t testing.TB, m *state.Machine) string {
	t.Helper()
	var b bytes.Buffer
	v := m.KV.View()
	defer v.Release()
	fmt.Fprintf(&b, "revision %d compacted %d\n", v.Revision(), v.CompactRevision())
	all := base.KeyRange{Key: []byte{0}, End: []byte{0}}
	res, err := v.Range(t.Context(), mvcc.RangeOptions{KeyRange: all})
	must(t, err)
	for _, kv := range res.KVs {
		fmt.Fprintf(&b, "%x\n", kv)
	}
	h, _, err := m.KV.HashKV(t.Context(), 0)
	must(t, err)
	fmt.Fprintf(&b, "hash %+v\n", h)
	for _, l := range m.Leases.All() {
		keys, _ := m.Leases.Keys(l.ID)
		fmt.Fprintf(&b, "lease %d ttl %d keys %q\n", l.ID, l.TTL, keys)
	}
	fmt.Fprintf(&b, "alarms %v\n", m.Alarms.List(alarm.None))
	return b.String()
}
