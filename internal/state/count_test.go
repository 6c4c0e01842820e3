package state

import (
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
)

// TestOperationsCount checks that the counts match etcd 3.7.1's for the same sequence of requests.
func TestOperationsCount(t *testing.T) {
	f := newFeed(t)
	for _, step := range []struct {
		request string
		want    Operations
	}{
		{`put key:"a" value:"123"`, Operations{Puts: 1, PutBytes: 4}},
		{`put key:"a" value:"1234" prev_kv:true`, Operations{Puts: 1, Ranges: 1, Txns: 1, PutBytes: 5}},
		{`put key:"a" ignore_value:true`, Operations{Puts: 1, Ranges: 1, Txns: 1, PutBytes: 5}},
		{`put key:"none" ignore_lease:true`, Operations{Ranges: 1}},
		{`put key:"a" prev_kv:true lease:77`, Operations{}},
		{`delete key:"none"`, Operations{Deletes: 1}},
		{`delete key:"a" prev_kv:true`, Operations{Deletes: 1, Ranges: 1, Txns: 1}},
		// A compare and a put use different states, so no transaction is counted.
		{`txn compare:{key:"a" target:VERSION result:EQUAL version:0} success:{request_put:{key:"a" value:"1"}}`,
			Operations{Puts: 1, Ranges: 1, PutBytes: 2}},
		// The check reads the previous pair, and so does the put.
		{`txn success:{request_put:{key:"a" value:"1" prev_kv:true}}`, Operations{Puts: 1, Ranges: 2, Txns: 1, PutBytes: 2}},
		{`txn compare:{key:"a" target:VERSION result:EQUAL version:2} compare:{key:"b" target:VERSION result:EQUAL version:0}
			success:{request_range:{key:"a"}} success:{request_delete_range:{key:"a" prev_kv:true}}`,
			Operations{Deletes: 1, Ranges: 4, Txns: 2}},
		// The second compare is not evaluated.
		{`txn compare:{key:"a" target:VERSION result:EQUAL version:9} compare:{key:"b" target:VERSION result:EQUAL version:0}
			success:{request_put:{key:"a"}} failure:{request_txn:{success:{request_range:{key:"a"}}}}`,
			Operations{Ranges: 2}},
		{`txn compare:{key:"a" target:VERSION result:EQUAL version:0} success:{request_put:{key:"none" ignore_value:true}}`,
			Operations{Ranges: 2, Txns: 1}},
		{`grant ID:5 TTL:60`, Operations{}},
		{`put key:"x" value:"1" lease:5`, Operations{Puts: 1, PutBytes: 2}},
		{`put key:"y" value:"1" lease:5`, Operations{Puts: 1, PutBytes: 2}},
		{`revoke ID:5`, Operations{Deletes: 2, Txns: 1}},
		{`revoke ID:5`, Operations{}},
		{`compact revision:3`, Operations{Ranges: 1}},
		{`compact revision:3`, Operations{}},
	} {
		command, text, _ := strings.Cut(step.request, " ")
		m := requests[command].msg()
		must(t, prototext.Unmarshal([]byte(text), m))
		res, err := f.request(requests[command].kind, m)
		must(t, err)
		if res.Done != step.want {
			t.Errorf("%s\n\tcounts %+v, want %+v", step.request, res.Done, step.want)
		}
		f.KV.Publish()
	}
}

// TestUnaskedRangesAreNotCounted checks that a transaction's ranges are counted only on the member
// that responds, whereas a put's read of the previous pair is counted on all members.
func TestUnaskedRangesAreNotCounted(t *testing.T) {
	f := newFeed(t)
	var m etcdserverpb.TxnRequest
	must(t, prototext.Unmarshal([]byte(`compare:{key:"a" target:VERSION result:EQUAL version:0}
		success:{request_range:{key:"a"}} success:{request_put:{key:"a" value:"1" prev_kv:true}}`), &m))
	body, err := proto.Marshal(&m)
	must(t, err)
	e := &raftpb.Entry{Index: proto.Uint64(1), Term: proto.Uint64(1),
		Data: wire.AppendRaftRequest(nil, wire.RequestHeader{ID: 2}, wire.KindTxn, body)}
	res, err := f.Apply(e, func(uint64) bool { return false })
	must(t, err)
	if want := (Operations{Puts: 1, Ranges: 3, Txns: 2, PutBytes: 2}); res.Done != want {
		t.Errorf("counts %+v, want %+v", res.Done, want)
	}
}

// TestReadTxnCounts checks that the compares and the ranges of the executed branch read the same state.
func TestReadTxnCounts(t *testing.T) {
	f := newFeed(t)
	v := f.KV.View()
	defer v.Release()
	for text, want := range map[string]Operations{
		`success:{request_range:{key:"a"}}`: {Ranges: 1},
		`compare:{key:"a" target:VERSION result:EQUAL version:0} success:{request_range:{key:"a"}}`:            {Ranges: 2, Txns: 1},
		`compare:{key:"a" target:VERSION result:EQUAL version:1} success:{request_range:{key:"a"}}`:            {Ranges: 1},
		`compare:{key:"a" target:VERSION result:EQUAL version:0} success:{request_range:{key:"a" revision:9}}`: {Ranges: 1},
	} {
		var m etcdserverpb.TxnRequest
		must(t, prototext.Unmarshal([]byte(text), &m))
		body, err := proto.Marshal(&m)
		must(t, err)
		var r wire.TxnRequest
		must(t, r.UnmarshalWire(body))
		if _, done, _ := f.ReadTxn(t.Context(), v, &r, readAtOnce); done != want {
			t.Errorf("%s\n\tcounts %+v, want %+v", text, done, want)
		}
	}
}
