package etcdctl

import (
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// getResult is the result of the get command. The lock and elect commands also use it to show the key they hold.
type getResult struct {
	resp          *pb.RangeResponse
	valueOnly     bool // --print-value-only
	managedFields bool // --show-managed-fields
}

func (a getResult) value() any { return a.resp }

func (a getResult) simple(w *simpleWriter) {
	for _, kv := range a.resp.Kvs {
		if !a.valueOnly {
			w.bytesLine(kv.Key)
		}
		w.bytesLine(kv.Value)
	}
}

func (a getResult) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	for _, kv := range a.resp.Kvs {
		w.kv("", kv)
	}
	w.field("More", a.resp.More)
	w.field("Count", a.resp.Count)
}

type putResult struct{ resp *pb.PutResponse }

func (a putResult) value() any { return a.resp }

func (a putResult) simple(w *simpleWriter) {
	w.printf("OK\n")
	if a.resp.PrevKv != nil {
		w.kv(a.resp.PrevKv)
	}
}

func (a putResult) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	if a.resp.PrevKv != nil {
		w.kv("Prev", a.resp.PrevKv)
	}
}

type delResult struct{ resp *pb.DeleteRangeResponse }

func (a delResult) value() any { return a.resp }

func (a delResult) simple(w *simpleWriter) {
	w.printf("%d\n", a.resp.Deleted)
	for _, kv := range a.resp.PrevKvs {
		w.kv(kv)
	}
}

func (a delResult) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	w.field("Deleted", a.resp.Deleted)
	for _, kv := range a.resp.PrevKvs {
		w.kv("Prev", kv)
	}
}

type txnResult struct{ resp *pb.TxnResponse }

func (a txnResult) value() any                      { return newTxnJSON(a.resp) }
func (a txnResult) message() (proto.Message, error) { return a.resp, nil }

func (a txnResult) simple(w *simpleWriter) {
	if a.resp.Succeeded {
		w.printf("SUCCESS\n")
	} else {
		w.printf("FAILURE\n")
	}
	for _, op := range a.operations() {
		w.printf("\n")
		op.simple(w)
	}
}

func (a txnResult) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	w.field("Succeeded", a.resp.Succeeded)
	for _, op := range a.operations() {
		op.fields(w)
	}
}

// kvResult is the result of one operation in a transaction.
type kvResult interface {
	result
	fieldsResult
}

func (a txnResult) operations() []kvResult {
	out := make([]kvResult, 0, len(a.resp.Responses))
	for _, op := range a.resp.Responses {
		switch r := op.Response.(type) {
		case *pb.ResponseOp_ResponseRange:
			out = append(out, getResult{resp: r.ResponseRange})
		case *pb.ResponseOp_ResponsePut:
			out = append(out, putResult{r.ResponsePut})
		case *pb.ResponseOp_ResponseDeleteRange:
			out = append(out, delResult{r.ResponseDeleteRange})
		case *pb.ResponseOp_ResponseTxn:
			out = append(out, txnResult{r.ResponseTxn})
		}
	}
	return out
}
