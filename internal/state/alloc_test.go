package state

import (
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
)

// TestApplyAllocations checks how often applying an entry in a batch allocates. The only allocations allowed
// are for amortized buffer growth and for a transaction's decoded operations and response.
func TestApplyAllocations(t *testing.T) {
	f := newFeed(t)
	put := &etcdserverpb.PutRequest{Key: []byte("/registry/leases/kube-system/kube-scheduler"), Value: make([]byte, 200)}
	op := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: put}}
	swap := &etcdserverpb.TxnRequest{
		Compare: []*etcdserverpb.Compare{
			{Key: put.Key, Target: etcdserverpb.Compare_MOD, Result: etcdserverpb.Compare_GREATER,
				TargetUnion: &etcdserverpb.Compare_ModRevision{ModRevision: 0}},
		},
		Success: []*etcdserverpb.RequestOp{op},
	}
	many := &etcdserverpb.TxnRequest{}
	for range 100 {
		many.Success = append(many.Success, &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestDeleteRange{
			RequestDeleteRange: &etcdserverpb.DeleteRangeRequest{Key: []byte("none")}}})
	}
	for _, c := range []struct {
		name string
		most float64
		data []byte
	}{
		{"put", 1, requestBytes(t, wire.KindPut, put)},
		{"compare and swap", 8, requestBytes(t, wire.KindTxn, swap)},
		{"100 operations", 130, requestBytes(t, wire.KindTxn, many)},
	} {
		e := &raftpb.Entry{Index: proto.Uint64(1), Term: proto.Uint64(1), Data: c.data}
		want := func(uint64) bool { return true }
		apply := func() {
			_, err := f.Apply(e, want)
			must(t, err)
		}
		for range 50 {
			apply()
		}
		if got := testing.AllocsPerRun(100, apply); got > c.most {
			t.Errorf("%s: %.1f allocations, want at most %.0f", c.name, got, c.most)
		}
	}
}
