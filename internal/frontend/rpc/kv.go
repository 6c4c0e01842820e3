package rpc

import (
	"context"

	"google.golang.org/grpc"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/telemetry/traffic"
)

// kvService implements etcdserverpb.KV. It checks the quota first, then the rules that need no state. The
// methods whose names end in Blocking also serve locks and elections.
type kvService struct {
	kv        KV
	async     Async
	quota     Quota
	maxTxnOps int
}

func (s *kvService) rangeKeys(x *call, m *scratch) {
	r := &m.rng
	if !x.admit(r) {
		return
	}
	if len(r.RangeEnd) > 0 {
		x.kind = traffic.List
	}
	if err := checkRange(r); err != nil {
		x.reject(err)
		return
	}
	msg, large, ok, err := s.async.ReadNow(r, x, m.out[:0])
	if ok {
		m.out = msg
		x.respond(nil, msg, large, err)
		return
	}
	id, ok, err := s.async.RangeAsync(r, x)
	if !ok && err == nil {
		x.block()
		return
	}
	x.accepted(id, err)
}

func (s *kvService) rangeBlocking(ctx context.Context, r *wire.RangeRequest) (*wire.Frame, caller.RangeSource, error) {
	if err := checkRange(r); err != nil {
		return nil, nil, err
	}
	return s.kv.Range(ctx, r)
}

func (s *kvService) rangeStream(r *wire.RangeRequest, ss grpc.ServerStream) error {
	if err := checkRangeStream(r); err != nil {
		return err
	}
	to, bytes := ss.(*observedStream), 0 // every stream in this package has this type
	err := s.kv.RangeStream(ss.Context(), r, func(m caller.RangeSource) error {
		bytes += m.Size()
		return to.SendFrom(m.Size(), m)
	})
	countStream(to.account, r.Key, bytes)
	return err
}

func (s *kvService) put(x *call, m *scratch) {
	r := &m.put
	if !x.admit(r) {
		return
	}
	if r.IgnoreValue && x.remote != nil {
		x.remote.Charge(s.async.PutReads(r))
	}
	if !s.quota.HasSpace(state.PutCost(r)) { // raising the alarm may block, so use the blocking path
		x.block()
		return
	}
	if err := checkPut(r); err != nil {
		x.reject(err)
		return
	}
	x.accepted(s.async.PutAsync(r, x))
}

func (s *kvService) putBlocking(ctx context.Context, r *wire.PutRequest) (*wire.Frame, caller.RangeSource, error) {
	if err := s.quota.CheckQuota(ctx, state.PutCost(r)); err != nil {
		return nil, nil, err
	}
	if err := checkPut(r); err != nil {
		return nil, nil, err
	}
	return s.kv.Put(ctx, r)
}

func (s *kvService) deleteRange(x *call, m *scratch) {
	r := &m.del
	if !x.admit(r) {
		return
	}
	if err := checkDeleteRange(r); err != nil {
		x.reject(err)
		return
	}
	x.accepted(s.async.DeleteRangeAsync(r, x))
}

func (s *kvService) deleteBlocking(
	ctx context.Context,
	r *wire.DeleteRangeRequest,
) (*wire.Frame, caller.RangeSource, error) {
	if err := checkDeleteRange(r); err != nil {
		return nil, nil, err
	}
	return s.kv.DeleteRange(ctx, r)
}

func (s *kvService) txn(x *call, m *scratch) {
	r := &m.txn
	if !x.admit(r) {
		return
	}
	if n := s.async.TxnReads(r); n > 0 && x.remote != nil {
		x.remote.Charge(n)
	}
	if cost := state.TxnCost(r); cost > 0 && !s.quota.HasSpace(cost) {
		x.block()
		return
	}
	if err := checkTxn(r, s.maxTxnOps); err != nil {
		x.reject(err)
		return
	}
	if id, ok, err := s.async.TxnAsync(r, x); ok || err != nil {
		x.accepted(id, err)
		return
	}
	msg, ok, err := s.async.TxnNow(r, x, m.out[:0])
	if !ok {
		x.block()
		return
	}
	m.out = msg
	x.respond(nil, msg, nil, err)
}

func (s *kvService) txnBlocking(ctx context.Context, r *wire.TxnRequest) (*wire.Frame, caller.RangeSource, error) {
	if cost := state.TxnCost(r); cost > 0 {
		if err := s.quota.CheckQuota(ctx, cost); err != nil {
			return nil, nil, err
		}
	}
	if err := checkTxn(r, s.maxTxnOps); err != nil {
		return nil, nil, err
	}
	return s.kv.Txn(ctx, r)
}
