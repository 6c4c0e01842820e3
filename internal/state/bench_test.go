package state

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/storage/revlog"
)

func requestBytes(t testing.TB, kind wire.Kind, m proto.Message) []byte {
	body, err := proto.Marshal(m)
	must(t, err)
	return wire.AppendRaftRequest(nil, wire.RequestHeader{ID: 7}, kind, body)
}

func benchKey(i int) []byte { return fmt.Appendf(nil, "/registry/pods/default/pod-%06d", i) }

// BenchmarkApply applies entries to 10,000 keys, in batches of 100.
func BenchmarkApply(b *testing.B) {
	const keys = 10_000
	rnd := rand.New(rand.NewPCG(1, 2))
	put := func() *etcdserverpb.PutRequest {
		return &etcdserverpb.PutRequest{Key: benchKey(rnd.IntN(keys)), Value: make([]byte, 256)}
	}
	putOp := func() *etcdserverpb.RequestOp {
		return &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: put()}}
	}
	for name, entry := range map[string]func() []byte{
		"put": func() []byte { return requestBytes(b, wire.KindPut, put()) },
		"compare and swap": func() []byte {
			r := &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{putOp()}}
			r.Compare = []*etcdserverpb.Compare{{
				Key:         r.Success[0].GetRequestPut().Key,
				Target:      etcdserverpb.Compare_MOD,
				Result:      etcdserverpb.Compare_GREATER,
				TargetUnion: &etcdserverpb.Compare_ModRevision{ModRevision: 0},
			}}
			return requestBytes(b, wire.KindTxn, r)
		},
		"txn of 100 puts": func() []byte {
			r := &etcdserverpb.TxnRequest{}
			for range 100 {
				p := putOp()
				p.GetRequestPut().Key = benchKey(rnd.IntN(keys)/100*100 + len(r.Success))
				r.Success = append(r.Success, p)
			}
			return requestBytes(b, wire.KindTxn, r)
		},
	} {
		b.Run(name, func(b *testing.B) {
			f := newFeedOn(b, revlog.Options{FS: vfs.OS{}, Dir: b.TempDir() + "/revlog", NoSync: true})
			for i := range keys {
				_, err := f.entry(raftpb.EntryNormal, requestBytes(b, wire.KindPut, &etcdserverpb.PutRequest{Key: benchKey(i)}))
				must(b, err)
			}
			f.KV.Publish()
			entries := make([][]byte, 1000)
			for i := range entries {
				entries[i] = entry()
			}
			e := &raftpb.Entry{Index: proto.Uint64(1), Term: proto.Uint64(1)}
			want := func(uint64) bool { return true }
			b.ReportAllocs()
			n := 0
			for b.Loop() {
				e.Data = entries[n%len(entries)]
				_, err := f.Apply(e, want)
				must(b, err)
				n++
				if n%100 == 0 {
					f.KV.Publish()
				}
			}
		})
	}
}
