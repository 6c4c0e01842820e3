package rpc

import (
	"google.golang.org/grpc"

	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/state"
)

// kvService implements etcdserverpb.KV. It checks the quota first, then the rules that need no state. Its methods
// also serve locks and elections.
type kvService struct {
	kv        KV
	reads     Reads
	quota     Quota
	maxTxnOps int
}

func (s *kvService) rangeKeys(c *caller.Call, r *wire.RangeRequest) (caller.Response, error) {
	if err := checkRange(r); err != nil {
		return caller.Response{}, err
	}
	return s.reads.Range(c, r)
}

func (s *kvService) rangeStream(r *wire.RangeRequest, ss grpc.ServerStream) error {
	if err := checkRangeStream(r); err != nil {
		return err
	}
	grpcserver.SetReadOnly(ss.Context())
	to, bytes := ss.(*observedStream), 0 // every stream in this package has this type
	err := s.reads.RangeStream(ss.Context(), r, func(m caller.RangeSource) error {
		bytes += m.Size()
		return to.SendFrom(m.Size(), m)
	})
	countStream(to.account, r.Key, bytes)
	return err
}

func (s *kvService) put(c *caller.Call, r *wire.PutRequest) (caller.Response, error) {
	if err := checkQuota(c, s.quota, state.PutCost(r)); err != nil {
		return caller.Response{}, err
	}
	if err := checkPut(r); err != nil {
		return caller.Response{}, err
	}
	return s.kv.Put(c, r)
}

func (s *kvService) deleteRange(c *caller.Call, r *wire.DeleteRangeRequest) (caller.Response, error) {
	if err := checkDeleteRange(r); err != nil {
		return caller.Response{}, err
	}
	return s.kv.DeleteRange(c, r)
}

func (s *kvService) txn(c *caller.Call, r *wire.TxnRequest) (caller.Response, error) {
	if err := checkQuota(c, s.quota, state.TxnCost(r)); err != nil {
		return caller.Response{}, err
	}
	if err := checkTxn(r, s.maxTxnOps); err != nil {
		return caller.Response{}, err
	}
	return s.kv.Txn(c, r)
}

// checkQuota rejects a request that may cost more bytes than the quota has left.
func checkQuota(c *caller.Call, q Quota, cost int64) error {
	switch {
	case cost == 0:
		return nil
	case c.MayBlock():
		return q.CheckQuota(c.Context, cost)
	case q.HasSpace(cost):
		return nil
	}
	return caller.ErrWouldBlock // raising the alarm takes a proposal
}
