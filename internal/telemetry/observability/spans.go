package observability

import (
	"slices"
	"strings"

	"go.opentelemetry.io/otel/attribute"

	"keelson/internal/base/wire"
)

// describe returns the name and attributes of a request's span, matching etcd's in content and order.
// The name is empty if etcd creates no span for the request.
func describe(req any) (string, []attribute.KeyValue) {
	switch r := req.(type) {
	case *wire.RangeRequest:
		return "range", append(describeRange(r), attribute.Bool("keys_only", r.KeysOnly))
	case *wire.PutRequest:
		return "put", []attribute.KeyValue{attribute.String("key", printable(r.Key))}
	case *wire.DeleteRangeRequest:
		return "delete_range", []attribute.KeyValue{
			attribute.String("range_begin", printable(r.Key)),
			attribute.String("range_end", printable(r.RangeEnd)),
		}
	case *wire.TxnRequest:
		return "txn", describeTxn(r)
	case *wire.CompactionRequest:
		return "compact", []attribute.KeyValue{
			attribute.Bool("is_physical", r.Physical),
			attribute.Int64("rev", r.Revision),
		}
	case *wire.LeaseGrantRequest:
		return "lease_grant", []attribute.KeyValue{
			attribute.Int64("id", int64(r.ID)),
			attribute.Int64("ttl", r.TTL),
		}
	case *wire.LeaseRevokeRequest:
		return "lease_revoke", []attribute.KeyValue{attribute.Int64("id", int64(r.ID))}
	case *wire.LeaseKeepAliveRequest:
		return "lease_renew", []attribute.KeyValue{attribute.Int64("id", int64(r.ID))}
	case *wire.WatchCreateRequest:
		return "watch", []attribute.KeyValue{
			attribute.String("key", printable(r.Key)),
			attribute.String("range_end", printable(openEnd(r.RangeEnd))),
			attribute.Int64("start_rev", r.StartRevision),
			attribute.Bool("progress_notify", r.ProgressNotify),
			attribute.Bool("prev_kv", r.PrevKV),
			attribute.Bool("fragment", r.Fragment),
		}
	}
	return "", nil
}

// keyAttributes are the attributes whose values are keys.
var keyAttributes = []attribute.Key{"key", "range_begin", "range_end", "compare_first_key", "success_first_key"}

// withoutKeys removes the keyAttributes.
func withoutKeys(all []attribute.KeyValue) []attribute.KeyValue {
	return slices.DeleteFunc(all, func(a attribute.KeyValue) bool { return slices.Contains(keyAttributes, a.Key) })
}

// describeRange returns the attributes that Range and RangeStream have in common.
func describeRange(r *wire.RangeRequest) []attribute.KeyValue {
	return []attribute.KeyValue{
		attribute.String("range_begin", printable(r.Key)),
		attribute.String("range_end", printable(r.RangeEnd)),
		attribute.Int64("rev", r.Revision),
		attribute.Int64("limit", r.Limit),
		attribute.Bool("count_only", r.CountOnly),
	}
}

func describeTxn(r *wire.TxnRequest) []attribute.KeyValue {
	compared := ""
	for i := range r.Compare {
		compared = printable(r.Compare[i].Key)
		if compared != "" {
			break
		}
	}
	key, kind, lease := firstOperation(r.Success)
	return []attribute.KeyValue{
		attribute.String("compare_first_key", compared),
		attribute.String("success_first_key", key),
		attribute.String("success_first_type", kind),
		attribute.Int64("success_first_lease", lease),
		attribute.Int("compare_len", len(r.Compare)),
		attribute.Int("success_len", len(r.Success)),
		attribute.Int("failure_len", len(r.Failure)),
		attribute.Bool("read_only", readOnly(r)),
	}
}

// firstOperation returns the first key, the first kind and the first put's lease (-1 if there is no put)
// in a list of operations. The results need not come from the same operation.
func firstOperation(ops []wire.RequestOp) (key, kind string, lease int64) {
	lease = -1
	for i := range ops {
		thisKind, thisKey := "", []byte(nil)
		switch op := &ops[i]; {
		case op.Put != nil:
			thisKind, thisKey = "put", op.Put.Key
			if lease == -1 {
				lease = int64(op.Put.Lease)
			}
		case op.Range != nil:
			thisKind, thisKey = "range", op.Range.Key
		case op.DeleteRange != nil:
			thisKind, thisKey = "delete_range", op.DeleteRange.Key
		case op.Txn != nil:
			thisKind = "txn"
		}
		if kind == "" {
			kind = thisKind
		}
		if key == "" {
			key = printable(thisKey)
		}
	}
	return key, kind, lease
}

// readOnly reports whether neither branch can write.
func readOnly(r *wire.TxnRequest) bool {
	for _, branch := range [][]wire.RequestOp{r.Success, r.Failure} {
		for i := range branch {
			op := &branch[i]
			if op.Put != nil || op.DeleteRange != nil || (op.Txn != nil && !readOnly(op.Txn)) {
				return false
			}
		}
	}
	return true
}

// openEnd returns a watcher's range end as it appears in a span. A single zero byte, which means that the
// range has no upper bound, becomes an empty end, as in etcd.
func openEnd(end []byte) []byte {
	if len(end) == 1 && end[0] == 0 {
		return nil
	}
	return end
}

// keyBytes is how many bytes of a key a span includes. The limit is needed because 2048 spans may be queued,
// and a key may be as large as a request.
const keyBytes = 1024

// printable truncates a key and makes it valid UTF-8, because invalid text would make the collector
// reject the whole batch of spans.
func printable(key []byte) string {
	return strings.ToValidUTF8(string(key[:min(len(key), keyBytes)]), "\uFFFD")
}
