package rpc

import (
	"bytes"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/watch"
	"keelson/internal/wire"
)

// Errors of elections, with etcd's texts.
var (
	errNotLeader     = errors.New("election: not leader")
	errNoLeader      = errors.New("election: no leader")
	errNoLeaderField = errors.New(`"leader" field must be provided`)
)

// campaign is Election.Campaign. It returns when the caller is the leader. The header is that of
// the transaction that created the key, even if the wait was long.
func (s *recipe) campaign(ctx context.Context, r *wire.CampaignRequest) (*wire.Frame, error) {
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

// enter creates the contender's key and returns its create revision in me. If the key exists, it
// gets the new value.
func (s *recipe) enter(ctx context.Context, me *wire.LeaderKey, value []byte) (*pb.ResponseHeader, error) {
	txn, err := s.transact(ctx, &pb.TxnRequest{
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

// announce puts a new value to the leader's key if that was not created anew.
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

// withdraw deletes the leader's key if that was not created anew. Otherwise it does nothing.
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

// proclaim is Election.Proclaim.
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

// resign is Election.Resign.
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

// leader is Election.Leader.
func (s *recipe) leader(ctx context.Context, r *wire.LeaderRequest) (*wire.Frame, error) {
	resp, err := s.read(ctx, oldest(contenderPrefix(r.Name)))
	if err != nil {
		return nil, recipeError(err)
	}
	if len(resp.Kvs) == 0 {
		return nil, recipeError(errNoLeader)
	}
	frame, err := leaderResponse(headerOf(resp.Header), resp.Kvs[0])
	if err != nil {
		return nil, recipeError(err)
	}
	return frame, nil
}

// observe is Election.Observe. It sends the leader's value, then each new value, then the next
// leader, until the client cancels.
func (s *recipe) observe(r *wire.LeaderRequest, ss grpc.ServerStream) error {
	prefix := contenderPrefix(r.Name)
	send := func(h wire.ResponseHeader, kv *mvccpb.KeyValue) error {
		frame, err := leaderResponse(h, kv)
		if err != nil {
			return err
		}
		return ss.SendMsg(frame)
	}
	for {
		err := s.observeOne(ss.Context(), prefix, send)
		switch {
		case err == nil: // the leader's key was deleted
		case ss.Context().Err() != nil:
			return ss.Context().Err()
		default:
			// Without an error, like etcd. The client has to start again.
			return nil
		}
	}
}

// observeOne follows one leader until its key is deleted.
func (s *recipe) observeOne(ctx context.Context, prefix []byte, send func(wire.ResponseHeader, *mvccpb.KeyValue) error) error {
	resp, err := s.read(ctx, oldest(prefix))
	if err != nil {
		return err
	}
	header := headerOf(resp.Header)
	var kv *mvccpb.KeyValue
	if len(resp.Kvs) > 0 {
		kv = resp.Kvs[0]
	} else if header, kv, err = s.awaitFirst(ctx, prefix, header.Revision); err != nil {
		return err
	}
	if err := send(header, kv); err != nil {
		return err
	}
	return s.follow(ctx, watch.CreateRequest{KeyRange: base.KeyRange{Key: kv.Key}, StartRev: header.Revision + 1},
		func(h wire.ResponseHeader, ev *mvccpb.Event) (bool, error) {
			if ev.Type == mvccpb.Event_DELETE {
				return true, nil
			}
			return false, send(h, ev.Kv)
		})
}

// awaitFirst waits for the first contender after revision from. The revision of the header is that
// of the put, although the response may have later events.
func (s *recipe) awaitFirst(ctx context.Context, prefix []byte, from int64) (header wire.ResponseHeader, kv *mvccpb.KeyValue, err error) {
	all := base.PrefixRange(prefix)
	err = s.follow(ctx, watch.CreateRequest{KeyRange: all, StartRev: from},
		func(h wire.ResponseHeader, ev *mvccpb.Event) (bool, error) {
			if ev.Type == mvccpb.Event_DELETE {
				return false, nil
			}
			h.Revision = ev.Kv.ModRevision
			header, kv = h, ev.Kv
			return true, nil
		})
	return header, kv, err
}

func leaderResponse(h wire.ResponseHeader, kv *mvccpb.KeyValue) (*wire.Frame, error) {
	encoded, err := proto.Marshal(kv)
	if err != nil {
		return nil, err
	}
	return wire.NewLeaderResponse(h, encoded), nil
}
