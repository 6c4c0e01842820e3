package state

import (
	"fmt"
	"runtime"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
)

// txnOf parses a transaction.
func txnOf(t testing.TB, text string) *etcdserverpb.TxnRequest {
	t.Helper()
	m := new(etcdserverpb.TxnRequest)
	must(t, prototext.Unmarshal([]byte(text), m))
	return m
}

// responses returns the response of an applied transaction. It is read from the view that is
// published next.
func (f *feed) responses(res Result) *etcdserverpb.TxnResponse {
	f.t.Helper()
	must(f.t, res.Err)
	resp := append([]byte(nil), res.Responses...)
	f.KV.Publish()
	if res.Unread != nil {
		v := f.KV.View()
		defer v.Release()
		resp = f.read(v, res.Unread)
	}
	m := new(etcdserverpb.TxnResponse)
	must(f.t, proto.Unmarshal(resp, m))
	return m
}

// TestReadLater checks that each operation's response reflects the state before the next operation,
// whether the response is read immediately or after the transaction.
func TestReadLater(t *testing.T) {
	ops := `success:{request_range:{key:"a"}}
		success:{request_put:{key:"a" value:"2" prev_kv:true}}
		success:{request_put:{key:"new" value:"1" prev_kv:true}}
		success:{request_range:{key:"a"}}
		success:{request_range:{key:"a" revision:2}}
		success:{request_range:{key:"a" keys_only:true}}
		success:{request_range:{key:"a" count_only:true}}
		success:{request_range:{key:"a" max_mod_revision:1}}
		success:{request_range:{key:"none"}}
		success:{request_range:{key:"a" range_end:"z" limit:2 sort_order:DESCEND sort_target:VALUE}}
		success:{request_range:{key:"a" range_end:"z" count_only:true}}
		success:{request_txn:{success:{request_delete_range:{key:"b" prev_kv:true}} success:{request_range:{key:"b"}}
			success:{request_txn:{compare:{key:"a" version:1} failure:{request_range:{key:"a" range_end:"c"}}}}}}
		success:{request_delete_range:{key:"c" range_end:"d" prev_kv:true}}
		success:{request_delete_range:{key:"c" range_end:"d" prev_kv:true}}
		success:{request_range:{key:"a" range_end:"z"}}`
	run := func(ops string) *etcdserverpb.TxnResponse {
		f := newFeed(t)
		for _, key := range []string{"a", "b", "c", "c1", "~large"} {
			value := []byte("1")
			if key == "~large" {
				value = make([]byte, readAtOnce)
			}
			_, err := f.request(wire.KindPut, &etcdserverpb.PutRequest{Key: []byte(key), Value: value})
			must(t, err)
		}
		f.KV.Publish()
		res, err := f.request(wire.KindTxn, txnOf(t, ops))
		must(t, err)
		return f.responses(res)
	}
	atOnce, later := run(ops), run(`success:{request_range:{key:"~large"}}`+ops)
	if len(later.Responses) != len(atOnce.Responses)+1 {
		t.Fatalf("got %d responses, want %d", len(later.Responses), len(atOnce.Responses)+1)
	}
	for i, want := range atOnce.Responses {
		if got := later.Responses[i+1]; !proto.Equal(got, want) {
			t.Errorf("response to operation %d:\n\tgot  %v\n\twant %v", i, got, want)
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

// TestApplyReadsNoResponses checks that large responses are not read while a transaction or a delete is
// applied, and that only the proposer builds a response at all.
func TestApplyReadsNoResponses(t *testing.T) {
	f := newFeed(t)
	const keys, size = 200, 20 << 10
	for i := range keys {
		_, err := f.request(
			wire.KindPut,
			&etcdserverpb.PutRequest{Key: fmt.Appendf(nil, "k%03d", i), Value: make([]byte, size)},
		)
		must(t, err)
	}
	f.KV.Publish()
	everything := &etcdserverpb.TxnRequest{}
	for range 100 {
		everything.Success = append(everything.Success, &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{
			RequestRange: &etcdserverpb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}}})
	}
	const most = 200 << 10
	for i, row := range []struct {
		kind    wire.Kind
		request proto.Message
		resp    int
	}{
		{wire.KindTxn, everything, 100 * keys * size},
		{
			wire.KindDeleteRange,
			&etcdserverpb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("k1"), PrevKv: true},
			100 * size,
		},
	} {
		body, err := proto.Marshal(row.request)
		must(t, err)
		e := &raftpb.Entry{Index: proto.Uint64(uint64(1000 + i)), Term: proto.Uint64(1),
			Data: wire.AppendRaftRequest(nil, wire.RequestHeader{ID: 9}, row.kind, body)}
		var res Result
		for _, want := range []bool{false, true} {
			if row.kind == wire.KindDeleteRange && !want {
				continue // it can be applied only once
			}
			if n := allocated(func() { res, err = f.Apply(e, func(uint64) bool { return want }) }); n > most {
				t.Errorf("kind %d: Apply allocated %d bytes, want at most %d", row.kind, n, most)
			}
			must(t, err)
			if want != (res.Unread != nil) {
				t.Fatalf("kind %d: response wanted = %v, but Unread = %v", row.kind, want, res.Unread)
			}
		}
		f.KV.Publish()
		v := f.KV.View()
		n := allocated(func() {
			r, err := res.Unread.Reader(t.Context(), v, wire.ResponseHeader{})
			must(t, err)
			if r.Size() < row.resp {
				t.Errorf("kind %d: response has %d bytes, want at least %d", row.kind, r.Size(), row.resp)
			}
		})
		v.Release()
		if n > uint64(row.resp)/50 { // the record at the end of the log is read to find out its length
			t.Errorf("kind %d: %d bytes were allocated to find out the size", row.kind, n)
		}
	}
	v := f.KV.View()
	defer v.Release()
	if _, ok := v.Get([]byte("k000")); ok {
		t.Error("key k000 still exists, want it deleted")
	}
}

// TestBatchReadsLittle checks that a batch reads only a few of its responses' pairs during apply, and
// that deferring the rest does not change the responses.
func TestBatchReadsLittle(t *testing.T) {
	const size = 50 << 10
	pair := &etcdserverpb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}
	for _, row := range []struct {
		kind    wire.Kind
		request proto.Message
		resp    interface {
			proto.Message
			GetHeader() *etcdserverpb.ResponseHeader
		}
	}{
		{
			wire.KindPut,
			&etcdserverpb.PutRequest{Key: pair.Key, IgnoreValue: true, PrevKv: true},
			new(etcdserverpb.PutResponse),
		},
		{wire.KindTxn, txnOf(t, `success:{request_range:{key:"k"}}`), new(etcdserverpb.TxnResponse)},
		{
			wire.KindTxn,
			txnOf(t, `success:{request_put:{key:"k" ignore_value:true prev_kv:true}}`),
			new(etcdserverpb.TxnResponse),
		},
		{
			wire.KindDeleteRange,
			&etcdserverpb.DeleteRangeRequest{Key: pair.Key, PrevKv: true},
			new(etcdserverpb.DeleteRangeResponse),
		},
	} {
		f := newFeed(t)
		f.BeginBatch(nil)
		atOnce := 0
		var res Result
		for range readAtOnceBatch/size + 10 {
			_, err := f.request(wire.KindPut, pair)
			must(t, err)
			res, err = f.request(row.kind, row.request)
			must(t, err)
			must(t, res.Err)
			if res.Unread == nil {
				atOnce++
			}
		}
		if atOnce*size > readAtOnceBatch+size || atOnce*size < readAtOnceBatch/2 {
			t.Errorf("%v: %d pairs of %d bytes were read at once", row.request, atOnce, size)
		}
		f.KV.Publish()
		v := f.KV.View()
		must(t, proto.Unmarshal(f.read(v, res.Unread), row.resp))
		v.Release()
		if n := proto.Size(row.resp); n < size || n > size+200 {
			t.Errorf("%v: response has %d bytes, want about %d", row.request, n, size)
		}
		f.BeginBatch(nil)
		_, err := f.request(wire.KindPut, pair)
		must(t, err)
		if res, err = f.request(row.kind, row.request); err != nil || res.Unread != nil {
			t.Errorf("%v: the next batch reads nothing at once: %v", row.request, err)
		}
	}
}
