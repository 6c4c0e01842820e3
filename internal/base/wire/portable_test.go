package wire

import (
	"bytes"
	"encoding/hex"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func TestPortable(t *testing.T) {
	for _, c := range []struct {
		name     string
		kind     Kind
		in, want string // hex
	}{
		{"empty range end", KindDeleteRange, "0a016b1200", "0a016b"},
		{"range end that is cleared", KindDeleteRange, "0a016b12017a1200", "0a016b"},
		{"empty range end in a compare", KindTxn, "0a061a016b820400", "0a031a016b"},
		{"empty range end in a nested delete", KindTxn, "120b22091a071a050a016b1200", "120922071a051a030a016b"},
		{"wrong wire type", KindPut, "0a016b1005", "0a016b"},
		{"operation in two parts", KindTxn, "120a12030a016b1203120176", "120812060a016b120176"},
		{"wrong wire type in a compaction", KindCompaction, "08051200", "0805"},
		{"wrong wire type in a role", KindAuthRoleAdd, "0a01720801", "0a0172"},
	} {
		in, err := hex.DecodeString(c.in)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Portable(c.kind, in); err != nil || hex.EncodeToString(got) != c.want {
			t.Errorf("%s: Portable(%s) = %x, %v; want %s", c.name, c.in, got, err, c.want)
		}
	}
}

// TestPortableKeepsTheRequest checks that a transaction in the usual encoding is not copied, and that
// re-encoding an unusually encoded transaction loses nothing.
func TestPortableKeepsTheRequest(t *testing.T) {
	g := newGenerator(t, 1)
	for range 500 {
		want := new(etcdserverpb.TxnRequest)
		g.fill(want.ProtoReflect(), 4)
		usual, err := proto.Marshal(want)
		if err != nil {
			t.Fatal(err)
		}
		if !txnLayout.matches(usual) {
			t.Fatalf("txnLayout.matches(%x) = false, want true", usual)
		}
		encoded, err := Portable(KindTxn, append(bytes.Clone(usual), 0x78, 1))
		got := new(etcdserverpb.TxnRequest)
		if err != nil || proto.Unmarshal(encoded, got) != nil {
			t.Fatalf("Portable(%x) = %x, %v; want a valid transaction", usual, encoded, err)
		}
		dropZeroOperands(want)
		if !proto.Equal(got, want) {
			t.Fatalf("re-encoded transaction = %v, want %v", got, want)
		}
	}
}

func dropZeroOperands(txn *etcdserverpb.TxnRequest) {
	for _, c := range txn.GetCompare() {
		if c.GetVersion()|c.GetCreateRevision()|c.GetModRevision()|c.GetLease() == 0 && len(c.GetValue()) == 0 {
			c.TargetUnion = nil
		}
	}
	for _, ops := range [][]*etcdserverpb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range ops {
			dropZeroOperands(op.GetRequestTxn())
		}
	}
}
