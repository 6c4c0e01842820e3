package wire

import (
	"bytes"
	"runtime"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
)

func putInput(tb testing.TB) []byte {
	tb.Helper()
	return marshal(tb, &etcdserverpb.PutRequest{Key: make([]byte, 40), Value: make([]byte, 512), Lease: 7})
}

// updateTxn is the transaction that kube-apiserver uses for an update: put the key if it has not changed, and
// otherwise read it.
func updateTxn(tb testing.TB) []byte {
	tb.Helper()
	key := make([]byte, 40)
	return marshal(tb, &etcdserverpb.TxnRequest{
		Compare: []*etcdserverpb.Compare{
			{Target: etcdserverpb.Compare_MOD, Key: key, TargetUnion: &etcdserverpb.Compare_ModRevision{ModRevision: 1234}},
		},
		Success: []*etcdserverpb.RequestOp{
			{
				Request: &etcdserverpb.RequestOp_RequestPut{
					RequestPut: &etcdserverpb.PutRequest{Key: key, Value: make([]byte, 512)},
				},
			},
		},
		Failure: []*etcdserverpb.RequestOp{
			{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: &etcdserverpb.RangeRequest{Key: key}}},
		},
	})
}

func TestDecodeAllocations(t *testing.T) {
	put := putInput(t)
	rng := marshal(
		t,
		&etcdserverpb.RangeRequest{Key: make([]byte, 40), RangeEnd: make([]byte, 40), Limit: 500, Revision: 99},
	)
	txn := updateTxn(t)
	kv := AppendKeyValue(nil, make([]byte, 40), 1, 2, 3, make([]byte, 512), 4)
	cases := []struct {
		name string
		max  float64
		run  func() error
	}{
		{"put", 0, func() error { var m PutRequest; return m.UnmarshalWire(put) }},
		{"range", 0, func() error { var m RangeRequest; return m.UnmarshalWire(rng) }},
		{"keyvalue", 0, func() error { var m KeyValueView; return m.UnmarshalWire(kv) }},
		// three lists and the two requests in them
		{"txn", 5, func() error { var m TxnRequest; return m.UnmarshalWire(txn) }},
	}
	for _, c := range cases {
		if got := testing.AllocsPerRun(100, func() {
			if c.run() != nil {
				t.Fatal("the measured function returned an error")
			}
		}); got > c.max {
			t.Errorf("%s: %v allocations, at most %v allowed", c.name, got, c.max)
		}
	}
}

func TestEncodeAllocations(t *testing.T) {
	kvs := make([][]byte, 500)
	for i := range kvs {
		kvs[i] = AppendKeyValue(nil, make([]byte, 40), 1, 2, 3, make([]byte, 512), 0)
	}
	h := ResponseHeader{ClusterID: 1 << 60, MemberID: 1 << 61, Revision: 5, RaftTerm: 2}
	put := make([]byte, 552)
	dst := make([]byte, 0, 1024)
	cases := []struct {
		name string
		max  float64
		run  func()
	}{
		{"put response", 2, func() { NewPutResponse(h, nil).Free() }},
		// The frame is allocated, but its buffer usually comes from the pool.
		{"range response", 2, func() { NewRangeResponse(h, kvs, true, 5000).Free() }},
		{"raft request", 0, func() { AppendRaftRequest(dst, RequestHeader{ID: 1 << 62}, KindPut, put) }},
		{"event", 0, func() { AppendEvent(dst, false, put, nil, 0, nil) }},
	}
	for _, c := range cases {
		if got := testing.AllocsPerRun(100, c.run); got > c.max {
			t.Errorf("%s: %v allocations, at most %v allowed", c.name, got, c.max)
		}
	}
}

// allocated returns how many bytes f allocates.
func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func field(num protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, num, protowire.BytesType), slices.Concat(parts...))
}

// TestRepeatedFieldsAllocateLittle checks that merging allocates a linear amount of memory, and that a oneof
// member that is later replaced allocates nothing.
func TestRepeatedFieldsAllocateLittle(t *testing.T) {
	const n = 5000
	const little = 10 * n                         // the runtime allocates too, for new threads
	merged := bytes.Repeat(field(4, field(1)), n) // request_txn with one compare
	alternating := bytes.Repeat(slices.Concat(field(1), field(2)), n)
	for _, c := range []struct {
		name  string
		m     interface{ UnmarshalWire([]byte) error }
		input []byte
		most  uint64
	}{
		{"merged txn", new(TxnRequest), field(2, merged), n * 512},
		{"replaced txn", new(TxnRequest), field(2, merged, field(2)), little},
		{"range and put in turn", new(TxnRequest), field(2, alternating), little},
		{"create and cancel in turn", new(WatchRequest), alternating, little},
		{"filters", new(WatchRequest), field(1, field(5, make([]byte, 20*n))), 20 * n * 9},
	} {
		if got := allocated(func() {
			if err := c.m.UnmarshalWire(c.input); err != nil {
				t.Fatal(err)
			}
		}); got > c.most {
			t.Errorf("%s: %d bytes allocated for %d, at most %d allowed", c.name, got, len(c.input), c.most)
		}
	}
}
