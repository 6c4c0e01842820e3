package state

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
)

func decodedTxn(t testing.TB, text string) *wire.TxnRequest {
	t.Helper()
	body, err := proto.Marshal(txnOf(t, text))
	must(t, err)
	r := new(wire.TxnRequest)
	must(t, r.UnmarshalWire(body))
	return r
}

func TestQuotaCosts(t *testing.T) {
	r := decodedTxn(t, `success:{request_put:{key:"k"}} success:{request_range:{key:"k"}}
		success:{request_txn:{success:{request_put:{key:"a"}} success:{request_put:{key:"b"}} `+
		`failure:{request_put:{key:"c"}}}}
		failure:{request_put:{key:"kk"}} failure:{request_delete_range:{key:"k"}}`)
	if got, want := TxnCost(r), int64(3*(256+1)); got != want {
		t.Errorf("the dearer branch costs %d, want %d", got, want)
	}
	if got := TxnCost(
		decodedTxn(t, `success:{request_range:{key:"k"}} success:{request_delete_range:{key:"k"}}`),
	); got != 0 {
		t.Errorf("TxnCost of a transaction without puts = %d, want 0", got)
	}
	if got := PutCost(&wire.PutRequest{Key: make([]byte, 10), Value: make([]byte, 20)}); got != 286 {
		t.Errorf("a put costs %d, want 286", got)
	}
}

// TestCheckWork checks that transactions that could delay other writes are rejected before they are
// proposed, and that typical transactions are not.
func TestCheckWork(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	f := newFeed(t)
	const keys, size, most = 100, 10 << 10, 4 << 20
	for i := range keys {
		_, err := f.request(
			wire.KindPut,
			&etcdserverpb.PutRequest{Key: fmt.Appendf(nil, "k%03d", i), Value: make([]byte, size)},
		)
		must(t, err)
	}
	f.KV.Publish()
	v := f.KV.View()
	defer v.Release()
	nested := func(text string) string { return `success:{request_txn:{` + text + `}}` }
	for _, row := range []struct {
		name  string
		text  string
		times int
		light bool
		want  error
	}{
		{"numbers of everything", `compare:{key:"\x00" range_end:"\x00" target:VERSION result:GREATER version:0}`, 50_000, true, nil},
		{"a range that is empty", `compare:{key:"x" range_end:"y" target:CREATE create_revision:0}`, 128, true, nil},
		{"one key", `compare:{key:"k001" target:MOD result:NOT_EQUAL mod_revision:7}`, 50_000, true, nil},
		{"few values", `compare:{key:"k001" target:VALUE value:"7"}`, fewValues, true, nil},
		{"many values", `compare:{key:"k001" target:VALUE value:"7"}`, 128, false, nil},
		{"too many values", `compare:{key:"k001" target:VALUE value:"7"}`, 500, false, errs.ErrRequestTooLarge},
		{"too many values, nested", nested(`compare:{key:"k001" target:VALUE value:"7"}`), 500, false, errs.ErrRequestTooLarge},
		{"values of everything", `compare:{key:"k" range_end:"l" target:VALUE result:NOT_EQUAL value:"7"}`, 2, false, nil},
		{"values of everything, often", `compare:{key:"k" range_end:"l" target:VALUE result:NOT_EQUAL value:"7"}`, 6, false, errs.ErrRequestTooLarge},
		{"a number that no key has", `compare:{key:"k" range_end:"l" target:MOD result:NOT_EQUAL mod_revision:7}`, 128, false, nil},
		{"the same, often", `compare:{key:"k" range_end:"l" target:MOD result:NOT_EQUAL mod_revision:7}`, 1000, false, errs.ErrTooManyOps},
		{"values written again", `success:{request_put:{key:"k001" ignore_value:true}}`, 24, false, nil},
		{"too many of them", `failure:{request_put:{key:"k001" ignore_value:true}}`, 26, false, errs.ErrRequestTooLarge},
	} {
		r := decodedTxn(t, strings.Repeat(row.text+"\n", row.times))
		if got := IsLight(r); got != row.light {
			t.Errorf("%s: IsLight = %v, want %v", row.name, got, row.light)
		}
		if err := CheckWork(t.Context(), v, r, most); !row.light && !errors.Is(err, row.want) {
			t.Errorf("%s: CheckWork = %v, want %v", row.name, err, row.want)
		}
	}
}

// TestDeletedBy checks that deletes are found in both branches and in nested transactions.
func TestDeletedBy(t *testing.T) {
	del := func(key string) wire.RequestOp {
		return wire.RequestOp{DeleteRange: &wire.DeleteRangeRequest{Key: []byte(key)}}
	}
	var keys []string
	for _, r := range DeletedBy(&wire.TxnRequest{
		Success: []wire.RequestOp{{Put: &wire.PutRequest{}}, del("a"), del("b")},
		Failure: []wire.RequestOp{{Txn: &wire.TxnRequest{Failure: []wire.RequestOp{del("c")}}}, del("d")},
	}) {
		keys = append(keys, string(r.Key))
	}
	if !slices.Equal(keys, []string{"a", "b", "c", "d"}) {
		t.Errorf("deleted keys = %q, want a, b, c and d", keys)
	}
}

// TestWritesBetweenLists checks the limit on writes that copy index nodes because an earlier range
// has pinned a version of the index.
func TestWritesBetweenLists(t *testing.T) {
	const list = `success:{request_range:{key:"k" range_end:"l" limit:1}} `
	// ops returns n puts, each followed by the given text, either in nested transactions of 30 or not nested.
	ops := func(n int, after string, nested bool) string {
		var b strings.Builder
		for i := range n {
			if nested && i%30 == 0 {
				b.WriteString(`success:{request_txn:{`)
			}
			fmt.Fprintf(&b, `success:{request_put:{key:"k%05d"}} %s`, i, after)
			if nested && i%30 == 29 {
				b.WriteString(`}} `)
			}
		}
		return b.String()
	}
	f := newFeed(t)
	v := f.KV.View()
	defer v.Release()
	for _, row := range []struct {
		name, text string
		want       error
	}{
		{"lists", ops(6000, list, true), errs.ErrTooManyOps},
		{"old revisions", ops(6000, `success:{request_range:{key:"k" revision:1}} `, true), errs.ErrTooManyOps},
		{
			"deletes that return pairs",
			ops(6000, `success:{request_delete_range:{key:"a" range_end:"b" prev_kv:true}} `, true),
			errs.ErrTooManyOps,
		},
		{"fewer", ops(3000, list, true), nil},
		{"not nested", ops(6000, list, false), nil},
		{"single keys", ops(6000, `success:{request_range:{key:"k"}} `, true), nil},
		{"lists before and after", list + list + ops(6000, "", true) + list, nil},
	} {
		r := decodedTxn(t, row.text)
		if err := CheckWork(t.Context(), v, r, 1<<20); !errors.Is(err, row.want) || IsLight(r) != (row.want == nil) {
			t.Errorf("%s: %v, light: %t, want %v", row.name, err, IsLight(r), row.want)
		}
	}

	var res Result
	var err error
	r := txnOf(t, ops(3000, list, true))
	got := allocated(func() { res, err = f.request(wire.KindTxn, r) })
	must(t, err)
	if holds := res.Unread.Holds(); holds < int64(got)/2 {
		t.Errorf("Holds = %d, want at least half of the %d bytes allocated", holds, got)
	}
}
