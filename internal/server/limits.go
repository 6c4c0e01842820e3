package server

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// The limits of --limits-file are checked before a request is proposed and never when it is applied, because
// all members must apply it the same way. A request counts only if its user has permission; otherwise any
// client could use up the limit of a prefix.

func (s *Server) hasLimits() bool { return len(s.Queues.Rules()) > 0 }

func (s *Server) charge(from admission.Origin, kind wire.Kind, ops ...admission.Op) error {
	if why := s.Queues.Charge(from, kind.String(), ops, s.storedBytes, s.cfg.Clock.Now()); why != nil {
		return withReason(errs.ErrOverLimit, why)
	}
	return nil
}

// limitWrite counts a write against the limits. The write's permissions must already have been checked.
func (s *Server) limitWrite(from admission.Origin, kind wire.Kind, body []byte) error {
	if !s.hasLimits() {
		return nil
	}
	switch kind {
	case wire.KindPut:
		var r wire.PutRequest
		if r.UnmarshalWire(body) == nil {
			return s.charge(from, kind, s.opOfPut(&r))
		}
	case wire.KindTxn:
		var r wire.TxnRequest
		if r.UnmarshalWire(body) == nil {
			return s.charge(from, kind, s.txnOps(nil, &r)...)
		}
	case wire.KindDeleteRange:
		var r wire.DeleteRangeRequest
		if r.UnmarshalWire(body) == nil {
			return s.charge(from, kind, opOfRange(r.Range()))
		}
	case wire.KindLeaseGrant:
		return s.charge(from, kind, admission.Op{})
	}
	return nil
}

func opOfRange(keys base.KeyRange) admission.Op { return admission.Op{Key: keys.Key, End: keys.End} }

func (s *Server) opOfPut(r *wire.PutRequest) admission.Op {
	if r.IgnoreValue {
		v := s.kv.View()
		defer v.Release()
		return admission.Op{Key: r.Key, Written: state.PutReads(v, r, len(r.Key)), SameSize: true}
	}
	return admission.Op{Key: r.Key, Written: len(r.Key) + len(r.Value)}
}

func (s *Server) txnOps(ops []admission.Op, r *wire.TxnRequest) []admission.Op {
	for _, branch := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			switch {
			case op.Put != nil:
				ops = append(ops, s.opOfPut(op.Put))
			case op.Range != nil:
				ops = append(ops, opOfRange(op.Range.Range()))
			case op.DeleteRange != nil:
				ops = append(ops, opOfRange(op.DeleteRange.Range()))
			case op.Txn != nil:
				ops = s.txnOps(ops, op.Txn)
			}
		}
	}
	for i := range r.Compare {
		ops = append(ops, opOfRange(r.Compare[i].Range()))
	}
	return ops
}

// limitRange counts a range against the limits.
func (s *Server) limitRange(c caller.Client, r *wire.RangeRequest) error {
	if !s.hasLimits() {
		return nil
	}
	if who, err := s.callers.Now(c); err == nil && who.CheckRead(r.Range()) == nil {
		return s.charge(admission.Origin{Peer: c.Peer(), User: who.Name()}, wire.KindRange, opOfRange(r.Range()))
	}
	return nil
}

// limitReadTxn counts a read-only transaction against the limits.
func (s *Server) limitReadTxn(c caller.Client, r *wire.TxnRequest) error {
	if !s.hasLimits() {
		return nil
	}
	if who, err := s.callers.Now(c); err == nil && s.cfg.Machine.MayTxn(who, r) == nil {
		return s.charge(admission.Origin{Peer: c.Peer(), User: who.Name()}, wire.KindTxn, s.txnOps(nil, r)...)
	}
	return nil
}

// LimitWatch implements rpc.Deps.LimitWatch.
func (s *Server) LimitWatch(c caller.Client, keys base.KeyRange) (release func(), reason string) {
	if !s.hasLimits() {
		return nil, ""
	}
	release, why := s.Queues.Watch(admission.Origin{Peer: c.Peer(), User: s.User(c)}, keys, s.cfg.Clock.Now())
	if why != nil {
		return nil, withReason(errs.ErrOverLimit, why).Error()
	}
	return release, ""
}

// storedBytes returns the combined length of a key and its value, or 0 if the key does not exist or cannot be read.
func (s *Server) storedBytes(key []byte) int {
	v := s.kv.View()
	defer v.Release()
	var kv mvccpb.KeyValue
	res, err := v.Range(context.Background(), mvcc.RangeOptions{KeyRange: base.KeyRange{Key: key}})
	if err != nil || len(res.KVs) == 0 || proto.Unmarshal(res.KVs[0], &kv) != nil {
		return 0
	}
	return len(kv.Key) + len(kv.Value)
}

// CountLimitedSizes counts the live bytes of each prefix whose size has a limit.
func (s *Server) CountLimitedSizes(ctx context.Context) {
	for _, rule := range s.Queues.Rules() {
		if prefix, ok := rule.SizedPrefix(); ok {
			s.Queues.SetSize(rule, s.liveBytes(ctx, prefix))
		}
	}
}

// liveBytes returns the total size of the newest versions of the keys that have the given prefix.
func (s *Server) liveBytes(ctx context.Context, prefix []byte) (live int64) {
	v := s.kv.View()
	defer v.Release()
	// After an error the sum is too low, which cannot cause a rejection.
	_ = v.Sizes(ctx, base.PrefixRange(prefix), func(_ []byte, k mvcc.KeySizes) { live += k.Live })
	return live
}
