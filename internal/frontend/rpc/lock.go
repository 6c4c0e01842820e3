package rpc

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// errSessionExpired means that the lease expired while the client waited for the lock.
var errSessionExpired = errors.New("mutex: session is expired")

// lock implements v3lockpb.Lock.Lock. It returns when the caller has the lock.
func (s *recipe) lock(ctx context.Context, r *wire.LockRequest) (*wire.Frame, error) {
	defer chargeWait(ctx, r.Name, nil)()
	lease, err := s.leaseOf(ctx, r.Lease)
	if err != nil {
		return nil, recipeError(err)
	}
	key := contenderKey(r.Name, lease)
	header, err := s.acquire(ctx, contenderPrefix(r.Name), key, putOp(key, nil, lease))
	if err != nil {
		return nil, recipeError(err)
	}
	return wire.NewLockResponse(headerOf(header), key), nil
}

// acquire creates the given key and waits until it is the oldest key under the prefix. If the key already exists,
// the same lease created it, and the key keeps its place in line. The transaction mentions nothing but the key,
// because names may be long and the whole transaction is written to the raft log. The transaction is not canceled
// with the call, because a key that it created must be deleted again, or else that key would get the lock
// without a client.
func (s *recipe) acquire(ctx context.Context, prefix, key []byte, enter *pb.RequestOp) (*pb.ResponseHeader, error) {
	txn, err := s.transact(context.WithoutCancel(ctx), &pb.TxnRequest{
		Compare: []*pb.Compare{createdAt(key, 0)},
		Success: []*pb.RequestOp{enter},
		Failure: []*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: key})},
	})
	if err != nil {
		return nil, err
	}
	mine, err := createRevision(txn)
	if err != nil {
		return nil, err
	}
	waited, free, err := s.awaitTurn(ctx, prefix, mine-1)
	if err != nil {
		s.giveUp(ctx, key)
		return nil, err
	}
	if at := txn.Header.GetRevision(); !waited && (free == at || s.wasAlone(ctx, prefix, at)) {
		return txn.Header, nil
	}
	still, err := s.read(ctx, &pb.RangeRequest{Key: key})
	if err != nil {
		s.giveUp(ctx, key)
		return nil, err
	}
	if len(still.Kvs) == 0 {
		return nil, errSessionExpired
	}
	return still.Header, nil
}

// wasAlone reports whether the prefix is known to have had exactly one key at the given revision. If not, a
// previous owner may have released the lock since then, and the response header must not be older than that
// release.
func (s *recipe) wasAlone(ctx context.Context, prefix []byte, revision int64) bool {
	resp, err := s.read(
		ctx,
		&pb.RangeRequest{
			Key:          prefix,
			RangeEnd:     base.PrefixRange(prefix).End,
			Revision:     revision,
			CountOnly:    true,
			Serializable: true,
		},
	)
	return err == nil && resp.Count == 1
}

// createRevision returns the create revision of the contender's key. The given transaction either created the
// key or, if the key already existed, read it.
func createRevision(txn *pb.TxnResponse) (int64, error) {
	if txn.Succeeded {
		return txn.Header.GetRevision(), nil
	}
	if len(txn.Responses) == 0 || len(txn.Responses[0].GetResponseRange().GetKvs()) == 0 {
		return 0, errShortResponse
	}
	return txn.Responses[0].GetResponseRange().Kvs[0].CreateRevision, nil
}

// giveUp deletes a contender's key after the wait failed, usually because the client canceled. The
// request needs the caller's identity but not the canceled context. The server has its own timeout.
// If the delete fails, the key is deleted with its lease.
func (s *recipe) giveUp(ctx context.Context, key []byte) {
	_, _ = s.remove(context.WithoutCancel(ctx), key)
}

// unlock implements v3lockpb.Lock.Unlock by deleting the key. It does not check that the caller has the
// lock.
func (s *recipe) unlock(ctx context.Context, r *wire.UnlockRequest) (*wire.Frame, error) {
	resp, err := s.remove(ctx, r.Key)
	if err != nil {
		return nil, recipeError(err)
	}
	return wire.NewHeaderResponse(headerOf(resp.Header)), nil
}
