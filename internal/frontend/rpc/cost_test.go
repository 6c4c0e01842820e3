package rpc

import (
	"bytes"
	"runtime"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"

	"keelson/internal/base/errs"
)

// rawTxn returns a request that is sent as these bytes.
func rawTxn(b []byte) *pb.TxnRequest {
	r := new(pb.TxnRequest)
	r.ProtoReflect().SetUnknown(b)
	return r
}

func inField(num protowire.Number, b []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, num, protowire.BytesType), b)
}

// TestLongListsAreNotDecoded checks that a list longer than --max-txn-ops is rejected without allocating
// memory for its elements.
func TestLongListsAreNotDecoded(t *testing.T) {
	kv := pb.NewKVClient(serve(t, &fakeMember{}).conn)
	compares := bytes.Repeat(inField(1, nil), 500_000)
	for name, b := range map[string][]byte{
		"compares":   compares,
		"operations": bytes.Repeat(inField(3, inField(1, nil)), 250_000),
		"nested":     inField(2, inField(4, compares)),
		"merged":     inField(2, bytes.Repeat(inField(4, inField(1, nil)), 250_000)),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := kv.Txn(t.Context(), rawTxn(b))
		runtime.ReadMemStats(&after)
		wantError(t, err, errs.ErrTooManyOps)
		if got := after.TotalAlloc - before.TotalAlloc; got > 16<<20 {
			t.Errorf("%s: allocated %d MiB for a request of %d bytes, want at most 16 MiB", name, got>>20, len(b))
		}
	}
}

// TestLongTxnIsNotDecodedForTheLog checks that logging does not decode a long transaction, because the
// log line is written on the apply goroutine.
func TestLongTxnIsNotDecodedForTheLog(t *testing.T) {
	key := inField(1, []byte("k"))
	for want, put := range map[string][]byte{
		`success:<request_put:<key:"k" value_size:1000000 > > `: append(inField(2, make([]byte, 1e6)), key...),
		``: bytes.Repeat(key, 100_000),
	} {
		b := inField(2, inField(2, put))
		lines := logged(t, zap.InfoLevel, time.Second, &fakeMember{}, func(c grpc.ClientConnInterface) error {
			_, err := pb.NewKVClient(c).Txn(t.Context(), rawTxn(b))
			return err
		})
		if got := lines[0].ContextMap(); got["request content"] != want || got["request size"] != int64(len(b)) {
			t.Errorf("log fields = %v, want request content %q and request size %d", got, want, len(b))
		}
	}
}
