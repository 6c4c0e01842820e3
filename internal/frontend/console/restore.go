package console

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

type restoreRequest struct {
	Key      Key
	Revision int64 // the revision that deleted the key
	// WithoutLease confirms that the user has been told that the key's lease has expired.
	WithoutLease bool `json:"without_lease"`
}

// restorePreview is what the user must know before restoring a deleted key.
type restorePreview struct {
	Lease        string `json:"lease,omitempty"`
	LeaseExpired bool   `json:"lease_expired,omitempty"`
	// Terminating reports that the value is a Kubernetes object that was already marked for deletion.
	Terminating bool `json:"terminating,omitempty"`
}

// deletedVersion returns the version of a key that a deletion removed.
func (x *call) deletedVersion(ctx context.Context, q restoreRequest) (*mvccpb.KeyValue, error) {
	if q.Revision < 2 { // a read at revision 0 would return the current version
		return nil, badRequest("The request does not name the revision that deleted the key.")
	}
	res, err := x.kv().Range(ctx, &pb.RangeRequest{Key: []byte(q.Key), Revision: q.Revision - 1})
	switch {
	case is(err, rpctypes.ErrGRPCCompacted):
		const text = "A compaction has removed the deleted value. etcdctl undo can still restore it from a backup."
		return nil, &apiError{http.StatusConflict, "failed", text}
	case err != nil:
		return nil, err
	case len(res.Kvs) == 0:
		return nil, badRequest("The key did not exist before that revision.")
	}
	return res.Kvs[0], nil
}

func (c *Console) previewRestore(ctx context.Context, x *call, q restoreRequest) (any, error) {
	kv, err := x.deletedVersion(ctx, q)
	if err != nil {
		return nil, err
	}
	var a restorePreview
	if kv.Lease != 0 {
		lease, err := pb.NewLeaseClient(x.Cluster).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: kv.Lease})
		if err != nil {
			return nil, err
		}
		a.Lease, a.LeaseExpired = leaseID(kv.Lease), lease.TTL < 0
	}
	if err := x.grow(ctx, c.decodeBytes(kv)); err != nil {
		return nil, err
	}
	if object := decode(kv, valueOptions{maxValues: c.maxValues()}).object; object != nil {
		metadata, _ := object.Fields["metadata"].(map[string]any)
		a.Terminating = metadata["deletionTimestamp"] != nil
	}
	return a, nil
}

// restore writes a deleted key's last value again, unless the key has been created again. Like `etcdctl undo`, it
// attaches the key to its old lease. The value never passes through the browser, so it may be binary or secret.
func restore(ctx context.Context, x *call, q restoreRequest) (any, error) {
	kv, err := x.deletedVersion(ctx, q)
	if err != nil {
		return nil, err
	}
	op := &pb.PutRequest{Key: kv.Key, Value: kv.Value, Lease: kv.Lease}
	if q.WithoutLease {
		op.Lease = 0
	}
	absent := &pb.Compare{Key: kv.Key, Result: pb.Compare_EQUAL}
	a, err := x.change(ctx, absent, 0, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: op}})
	if is(err, rpctypes.ErrGRPCLeaseNotFound) {
		return nil, &apiError{http.StatusConflict, "changed", "The key's lease has expired in the meantime."}
	}
	return a, err
}
