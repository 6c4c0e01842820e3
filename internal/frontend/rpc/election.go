package rpc

import (
	"bytes"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
)

// Errors of elections, with etcd's texts.
var (
	errNotLeader     = errors.New("election: not leader")
	errNoLeader      = errors.New("election: no leader")
	errNoLeaderField = errors.New(`"leader" field must be provided`)
)

// campaign implements Election.Campaign. It returns when the caller is the leader. The response has the
// header of the transaction that created the key, even if the wait was long.
func (s *recipe) campaign(ctx context.Context, r *wire.CampaignRequest) (*wire.Frame, error) {
	defer chargeWait(ctx, r.Name, r.Value)()
	lease, err := s.leaseOf(ctx, r.Lease)
	if err != nil {
		return nil, recipeError(err)
	}
	me := wire.LeaderKey{Name: r.Name, Key: contenderKey(r.Name, lease), Lease: lease}
	header, err := s.enter(ctx, &me, r.Value)
	if err != nil {
		return nil, recipeError(err)
	}
	if _, _, err := s.awaitTurn(ctx, contenderPrefix(r.Name), me.Rev-1); err != nil {
		if ctx.Err() != nil {
			_, _ = s.withdraw(context.WithoutCancel(ctx), &me)
		}
		return nil, recipeError(err)
	}
	return wire.NewCampaignResponse(headerOf(header), me), nil
}

// enter creates the contender's key and stores the key's create revision in me.Rev. If the key already exists,
// it gets the new value. As in the acquire method, the transaction is not canceled with the call.
func (s *recipe) enter(ctx context.Context, me *wire.LeaderKey, value []byte) (*pb.ResponseHeader, error) {
	txn, err := s.transact(context.WithoutCancel(ctx), &pb.TxnRequest{
		Compare: []*pb.Compare{createdAt(me.Key, 0)},
		Success: []*pb.RequestOp{putOp(me.Key, value, me.Lease)},
		Failure: []*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: me.Key})},
	})
	if err != nil {
		return nil, err
	}
	if me.Rev, err = createRevision(txn); err != nil {
		return nil, err
	}
	if txn.Succeeded || bytes.Equal(txn.Responses[0].GetResponseRange().Kvs[0].Value, value) {
		return txn.Header, nil
	}
	if _, err := s.announce(ctx, me, value); err != nil {
		_, _ = s.withdraw(ctx, me)
		return nil, err
	}
	return txn.Header, nil
}

// announce writes a new value to the leader's key, unless the key has since been deleted or recreated.
func (s *recipe) announce(ctx context.Context, me *wire.LeaderKey, value []byte) (*pb.ResponseHeader, error) {
	txn, err := s.transact(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{createdAt(me.Key, me.Rev)},
		Success: []*pb.RequestOp{putOp(me.Key, value, me.Lease)},
	})
	if err != nil {
		return nil, err
	}
	if !txn.Succeeded {
		return nil, errNotLeader
	}
	return txn.Header, nil
}

// withdraw deletes the leader's key, unless the key has since been recreated.
func (s *recipe) withdraw(ctx context.Context, me *wire.LeaderKey) (*pb.ResponseHeader, error) {
	txn, err := s.transact(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{createdAt(me.Key, me.Rev)},
		Success: []*pb.RequestOp{deleteOp(me.Key)},
	})
	if err != nil {
		return nil, err
	}
	return txn.Header, nil
}

// proclaim implements Election.Proclaim.
func (s *recipe) proclaim(ctx context.Context, r *wire.ProclaimRequest) (*wire.Frame, error) {
	if r.Leader == nil {
		return nil, recipeError(errNoLeaderField)
	}
	me := *r.Leader
	var err error
	if me.Lease, err = s.leaseOf(ctx, me.Lease); err != nil {
		return nil, recipeError(err)
	}
	header, err := s.announce(ctx, &me, r.Value)
	if err != nil {
		return nil, recipeError(err)
	}
	return wire.NewHeaderResponse(headerOf(header)), nil
}

// resign implements Election.Resign.
func (s *recipe) resign(ctx context.Context, r *wire.ResignRequest) (*wire.Frame, error) {
	if r.Leader == nil {
		return nil, recipeError(errNoLeaderField)
	}
	header, err := s.withdraw(ctx, r.Leader)
	if err != nil {
		return nil, recipeError(err)
	}
	return wire.NewHeaderResponse(headerOf(header)), nil
}

// leader implements Election.Leader.
func (s *recipe) leader(ctx context.Context, r *wire.LeaderRequest) (*wire.Frame, error) {
	header, kv, err := s.readLeader(ctx, contenderPrefix(r.Name))
	if err == nil && kv == nil {
		err = errNoLeader
	}
	if err != nil {
		return nil, recipeError(err)
	}
	return wire.NewLeaderResponse(header, kv), nil
}

// readLeader returns the leader's encoded KeyValue, or nil if there is no leader. It charges the memory to the
// reservation in ctx.
func (s *recipe) readLeader(ctx context.Context, prefix []byte) (header wire.ResponseHeader, kv []byte, err error) {
	var resp pb.RangeResponse
	err = perform(ctx, s.kv.rangeKeys, oldest(prefix), &resp)
	if err == nil && len(resp.Kvs) > 0 {
		kv, err = proto.Marshal(resp.Kvs[0])
	}
	return headerOf(resp.GetHeader()), kv, err
}

// observe implements Election.Observe. It sends the leader's value, then each new value, then the next
// leader, until the client cancels.
func (s *recipe) observe(r *wire.LeaderRequest, ss grpc.ServerStream) error {
	grpcserver.SetReadOnly(ss.Context())
	defer chargeWait(ss.Context(), r.Name, nil)()
	prefix := contenderPrefix(r.Name)
	for {
		err := s.observeOne(ss, prefix)
		switch {
		case err == nil: // the leader's key was deleted
		case ss.Context().Err() != nil:
			return ss.Context().Err()
		default:
			// End the stream without an error, as etcd does. The client has to start again.
			return nil
		}
	}
}

// observeOne follows one leader until its key is deleted.
func (s *recipe) observeOne(ss grpc.ServerStream, prefix []byte) error {
	key, revision, err := s.sendFirst(ss, prefix)
	if err != nil {
		return err
	}
	return s.follow(ss.Context(), watch.CreateRequest{KeyRange: base.KeyRange{Key: key}, StartRev: revision + 1},
		func(h wire.ResponseHeader, isDelete bool, kv []byte) (bool, error) {
			if isDelete {
				return true, nil
			}
			return false, sendLeader(ss, h, kv)
		})
}

// sendFirst sends the current leader, or waits for the first contender. It returns the leader's key and the
// revision of the response.
func (s *recipe) sendFirst(ss grpc.ServerStream, prefix []byte) (key []byte, revision int64, err error) {
	ctx, reserved := caller.WithReservation(ss.Context(), memory.Responses)
	defer reserved.Close()
	header, present, err := s.readLeader(ctx, prefix)
	if err != nil {
		return nil, 0, err
	}
	send := func(h wire.ResponseHeader, isDelete bool, kv []byte) (bool, error) {
		var leader wire.KeyValueView
		if err := leader.UnmarshalWire(kv); err != nil || isDelete {
			return false, err
		}
		if present == nil { // the watcher's response may have later events
			h.Revision = leader.ModRevision
		}
		key, revision = bytes.Clone(leader.Key), h.Revision
		return true, sendLeader(ss, h, kv)
	}
	if present != nil {
		_, err = send(header, false, present)
	} else {
		err = s.follow(ss.Context(), watch.CreateRequest{KeyRange: base.PrefixRange(prefix), StartRev: header.Revision}, send)
	}
	return key, revision, err
}

// sharedLeaderBytes is the size from which a leader is sent without copying it.
const sharedLeaderBytes = 16 << 10

// sendLeader sends a LeaderResponse. It does not copy a large kv, which other observers share.
func sendLeader(ss grpc.ServerStream, h wire.ResponseHeader, kv []byte) error {
	if len(kv) < sharedLeaderBytes {
		return ss.SendMsg(wire.NewLeaderResponse(h, kv))
	}
	content, size := wire.SharedLeaderResponse(h, kv)
	return ss.(sourceSender).SendFrom(size, content)
}
