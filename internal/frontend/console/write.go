package console

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

var errChanged = &apiError{http.StatusConflict, "changed", "Another client made a change in the meantime."}

// changed is the response to a put or delete.
type changed struct {
	Revision int64 `json:"revision"`
	Deleted  int64 `json:"deleted"`
}

// change applies op in a transaction, provided that the keys have not changed since the page showed
// them.
func (x *call) change(ctx context.Context, unchanged *pb.Compare, revision int64, op *pb.RequestOp) (any, error) {
	unchanged.Target, unchanged.TargetUnion = pb.Compare_MOD, &pb.Compare_ModRevision{ModRevision: revision}
	res, err := x.kv().Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{unchanged}, Success: []*pb.RequestOp{op}})
	if err != nil {
		return nil, err
	}
	if !res.Succeeded {
		return nil, errChanged
	}
	return changed{res.Header.Revision, res.Responses[0].GetResponseDeleteRange().GetDeleted()}, nil
}

type putRequest struct {
	Key      Key
	Value    string
	Revision int64 // mod revision of the version being replaced, or 0 for a new key
}

// put writes a key. It keeps the key's lease.
func put(ctx context.Context, x *call, q putRequest) (any, error) {
	op := &pb.PutRequest{Key: []byte(q.Key), Value: []byte(q.Value), IgnoreLease: q.Revision != 0}
	return x.change(ctx, &pb.Compare{Key: op.Key, Result: pb.Compare_EQUAL}, q.Revision,
		&pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: op}})
}

type deleteRequest struct {
	Key      Key
	Prefix   bool
	Revision int64 // the revision at which the preview was read
}

func (q *deleteRequest) keys() (key, end []byte) {
	if !q.Prefix {
		return []byte(q.Key), nil
	}
	s := prefixSpan(q.Key)
	return []byte(s.from), s.end()
}

// exampleKeys is how many keys of a range or a lease are shown.
const exampleKeys = 5

// previewDelete returns what a delete would remove.
func previewDelete(ctx context.Context, x *call, q deleteRequest) (any, error) {
	key, end := q.keys()
	res, err := x.kv().Range(ctx, &pb.RangeRequest{Key: key, RangeEnd: end, Limit: exampleKeys, KeysOnly: true})
	if err != nil {
		return nil, err
	}
	first := []listedKey{}
	for _, kv := range res.Kvs {
		first = append(first, listed(kv.Key))
	}
	return map[string]any{"count": res.Count, "first": first, "revision": res.Header.Revision}, nil
}

// deleteKeys deletes the previewed keys, unless a key in the range was added or changed since the preview.
func deleteKeys(ctx context.Context, x *call, q deleteRequest) (any, error) {
	key, end := q.keys()
	return x.change(
		ctx,
		&pb.Compare{Key: key, RangeEnd: end, Result: pb.Compare_LESS},
		q.Revision+1,
		&pb.RequestOp{
			Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key, RangeEnd: end}},
		},
	)
}

func compact(ctx context.Context, x *call, q struct{ Revision int64 }) (any, error) {
	_, err := x.kv().Compact(ctx, &pb.CompactionRequest{Revision: q.Revision})
	return none{}, err
}

// disarm disarms all alarms, as `etcdctl alarm disarm` does.
func disarm(ctx context.Context, x *call, _ none) (any, error) {
	maintenance := pb.NewMaintenanceClient(x.Cluster)
	raised, err := maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
	if err != nil {
		return nil, err
	}
	for _, a := range raised.Alarms {
		request := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm}
		if _, err := maintenance.Alarm(ctx, request); err != nil {
			return nil, err
		}
	}
	return none{}, nil
}

func moveLeader(ctx context.Context, x *call, q struct{ To string }) (any, error) {
	members, leader, err := x.leader(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range members {
		if hexID(m.ID) == q.To {
			_, err := pb.NewMaintenanceClient(leader).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: m.ID})
			return none{}, err
		}
	}
	return nil, rpctypes.ErrGRPCMemberNotFound
}
