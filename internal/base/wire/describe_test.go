package wire

import (
	"bytes"
	"strings"
	"testing"

	"keelson/internal/base/safetext"
)

func TestDescribe(t *testing.T) {
	put := &PutRequest{Key: []byte("foo\n"), Value: []byte("secret"), Lease: 7, PrevKV: true}
	txn := &TxnRequest{
		Compare: []Compare{{Target: CompareValue, Result: CompareNotEqual, Key: []byte("k"), Value: []byte("secret")}},
		Success: []RequestOp{
			{Put: put},
			{Txn: &TxnRequest{Failure: []RequestOp{{DeleteRange: &DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte{0}}}}}},
		},
		Failure: []RequestOp{
			{Range: &RangeRequest{Key: []byte("b"), Limit: 3, SortOrder: 2, SortTarget: 4, Serializable: true}},
		},
	}
	for want, got := range map[string]string{
		`key:"foo\n" value_size:6 lease:7 prev_kv:true `: put.Describe(),
		`compare:<result:NOT_EQUAL target:VALUE key:"k" value_size:6 > ` +
			`success:<request_put:<key:"foo\n" value_size:6 lease:7 prev_kv:true > > ` +
			`success:<request_txn:<failure:<request_delete_range:<key:"a" range_end:"\x00" > > > > ` +
			`failure:<request_range:<key:"b" limit:3 sort_order:DESCEND sort_target:VALUE serializable:true > > `: txn.Describe(),
		`not readable, 2 bytes`: DescribeRaftRequest([]byte{0xff, 0xff}),
		`header:<ID:9 > delete_range:<key:"a" >`: DescribeRaftRequest(
			AppendRaftRequest(nil, RequestHeader{ID: 9}, KindDeleteRange, []byte("\x0a\x01a"))),
		`header:<ID:9 > compaction:<revision:5 physical:true >`: DescribeRaftRequest(
			AppendRaftRequest(nil, RequestHeader{ID: 9}, KindCompaction, []byte("\x08\x05\x10\x01"))),
		`header:<ID:9 > lease_grant:<TTL:5 ID:1 >`: DescribeRaftRequest(
			AppendRaftRequest(nil, RequestHeader{ID: 9}, KindLeaseGrant, []byte("\x08\x05\x10\x01"))),
		`header:<ID:9 > lease_revoke:<ID:5 >`: DescribeRaftRequest(
			AppendRaftRequest(nil, RequestHeader{ID: 9}, KindLeaseRevoke, []byte("\x08\x05"))),
		`header:<ID:9 > kind:1100 size:3 `: DescribeRaftRequest(
			AppendRaftRequest(nil, RequestHeader{ID: 9}, KindAuthUserAdd, []byte("\x0a\x01a"))),
	} {
		if got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

// TestDescribeIsBounded checks that the length of a description is limited, however large the request is.
func TestDescribeIsBounded(t *testing.T) {
	key := bytes.Repeat([]byte("k"), 1<<20)
	txn := &TxnRequest{}
	for range 10000 {
		txn.Success = append(txn.Success, RequestOp{Put: &PutRequest{Key: key, Value: key}})
	}
	if d := txn.Describe(); len(d) > 64<<10 || !strings.Contains(d, "and 9936 more operations") {
		t.Errorf("Describe returned %d bytes ending with %q, want at most 64 KiB and a count of omitted operations",
			len(d), d[max(0, len(d)-100):])
	}
	wide := &TxnRequest{}
	for range describedDepth - 1 {
		inner := wide
		wide = &TxnRequest{}
		for range 50 {
			wide.Success = append(wide.Success, RequestOp{Txn: inner}, RequestOp{Put: &PutRequest{Key: key}})
		}
	}
	if d := wide.Describe(); len(d) > 64<<10 {
		t.Errorf("Describe of nested transactions returned %d bytes, want at most 64 KiB", len(d))
	}
	deep := &TxnRequest{}
	for range 100 {
		deep = &TxnRequest{Success: []RequestOp{{Txn: deep}}}
	}
	if d := deep.Describe(); len(d) > 1<<10 {
		t.Errorf("Describe of a deeply nested request returned %d bytes, want at most 1 KiB", len(d))
	}
}

// TestLongTxnIsNotDescribed checks that a long transaction is not described, because that would mean decoding
// it again on the apply goroutine.
func TestLongTxnIsNotDescribed(t *testing.T) {
	body := field(2, field(4, bytes.Repeat(field(1), 10_000)))
	got := DescribeRaftRequest(AppendRaftRequest(nil, RequestHeader{ID: 9}, KindTxn, body))
	if want := "header:<ID:9 > kind:6 size:20008 "; got != want {
		t.Errorf("DescribeRaftRequest = %.80q, want %q", got, want)
	}
}

// FuzzDescribe checks that any raft entry can be described for the log, in printable text.
func FuzzDescribe(f *testing.F) {
	hostileKey := []byte("\x0a\x04\xff\x1b\n\x00") // field 1 of a request
	for _, kind := range []Kind{KindPut, KindDeleteRange, KindRange, KindTxn, KindLeaseGrant} {
		f.Add(AppendRaftRequest(nil, RequestHeader{ID: 9, Username: "\x1b\u202e"}, kind, hostileKey))
	}
	f.Fuzz(func(t *testing.T, entry []byte) {
		got := DescribeRaftRequest(entry)
		if !safetext.IsPrintable(got) {
			t.Errorf("entry %q: got %q, want printable text", entry, got)
		}
	})
}
