package limits

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// Config is the configuration of an Enforcer.
type Config struct {
	Queues  *admission.Controller // has the rules and their counters
	Machine *state.Machine
	Callers *caller.Resolver
	Clock   clock.Clock
}

// Enforcer checks requests against the limits. A request over a limit gets errs.ErrOverLimit, wrapped together with
// the *admission.Rejection that says why. All methods may be called from any goroutine.
type Enforcer struct{ cfg Config }

// New returns an Enforcer.
func New(cfg Config) *Enforcer { return &Enforcer{cfg} }

func overLimit(why error) error { return fmt.Errorf("%w: %w", errs.ErrOverLimit, why) }

func (e *Enforcer) hasLimits() bool { return len(e.cfg.Queues.Rules()) > 0 }

func (e *Enforcer) charge(from admission.Origin, kind wire.Kind, ops ...admission.Op) error {
	if why := e.cfg.Queues.Charge(from, kind.String(), ops, e.storedBytes, e.cfg.Clock.Now()); why != nil {
		return overLimit(why)
	}
	return nil
}

// ChargeWrite counts a write against the limits. The write's permissions must already have been checked.
func (e *Enforcer) ChargeWrite(from admission.Origin, kind wire.Kind, body []byte) error {
	if !e.hasLimits() {
		return nil
	}
	switch kind {
	case wire.KindPut:
		var r wire.PutRequest
		if r.UnmarshalWire(body) == nil {
			return e.charge(from, kind, e.opOfPut(&r))
		}
	case wire.KindTxn:
		var r wire.TxnRequest
		if r.UnmarshalWire(body) == nil {
			return e.charge(from, kind, e.txnOps(nil, &r)...)
		}
	case wire.KindDeleteRange:
		var r wire.DeleteRangeRequest
		if r.UnmarshalWire(body) == nil {
			return e.charge(from, kind, opOfRange(r.Range()))
		}
	case wire.KindLeaseGrant:
		return e.charge(from, kind, admission.Op{})
	}
	return nil
}

func opOfRange(keys base.KeyRange) admission.Op { return admission.Op{Key: keys.Key, End: keys.End} }

func (e *Enforcer) opOfPut(r *wire.PutRequest) admission.Op {
	if r.IgnoreValue {
		v := e.cfg.Machine.KV.View()
		defer v.Release()
		return admission.Op{Key: r.Key, Written: state.PutReads(v, r, len(r.Key)), SameSize: true}
	}
	return admission.Op{Key: r.Key, Written: len(r.Key) + len(r.Value)}
}

func (e *Enforcer) txnOps(ops []admission.Op, r *wire.TxnRequest) []admission.Op {
	for _, branch := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			switch {
			case op.Put != nil:
				ops = append(ops, e.opOfPut(op.Put))
			case op.Range != nil:
				ops = append(ops, opOfRange(op.Range.Range()))
			case op.DeleteRange != nil:
				ops = append(ops, opOfRange(op.DeleteRange.Range()))
			case op.Txn != nil:
				ops = e.txnOps(ops, op.Txn)
			}
		}
	}
	for i := range r.Compare {
		ops = append(ops, opOfRange(r.Compare[i].Range()))
	}
	return ops
}

// ChargeRange counts a range against the limits. Its permissions must already have been checked.
func (e *Enforcer) ChargeRange(from admission.Origin, r *wire.RangeRequest) error {
	if !e.hasLimits() {
		return nil
	}
	return e.charge(from, wire.KindRange, opOfRange(r.Range()))
}

// ChargeReadTxn is like ChargeRange, for a read-only transaction.
func (e *Enforcer) ChargeReadTxn(from admission.Origin, r *wire.TxnRequest) error {
	if !e.hasLimits() {
		return nil
	}
	return e.charge(from, wire.KindTxn, e.txnOps(nil, r)...)
}

// ChargeWatch counts a new watcher against the limits, or returns the reason to reject it. If the release function
// is not nil, the caller must call it when the watcher ends.
func (e *Enforcer) ChargeWatch(c caller.Client, keys base.KeyRange) (release func(), reason string) {
	if !e.hasLimits() {
		return nil, ""
	}
	from := admission.Origin{Peer: c.Peer(), User: e.cfg.Callers.Name(c)}
	release, why := e.cfg.Queues.Watch(from, keys, e.cfg.Clock.Now())
	if why != nil {
		return nil, overLimit(why).Error()
	}
	return release, ""
}

// storedBytes returns the combined length of a key and its value, or 0 if the key does not exist or cannot be read.
func (e *Enforcer) storedBytes(key []byte) int {
	v := e.cfg.Machine.KV.View()
	defer v.Release()
	var kv mvccpb.KeyValue
	res, err := v.Range(context.Background(), mvcc.RangeOptions{KeyRange: base.KeyRange{Key: key}})
	if err != nil || len(res.KVs) == 0 || proto.Unmarshal(res.KVs[0], &kv) != nil {
		return 0
	}
	return len(kv.Key) + len(kv.Value)
}

// CountSizes counts the live bytes of each prefix whose size has a limit.
func (e *Enforcer) CountSizes(ctx context.Context) {
	for _, rule := range e.cfg.Queues.Rules() {
		if prefix, ok := rule.SizedPrefix(); ok {
			e.cfg.Queues.SetSize(rule, e.liveBytes(ctx, prefix))
		}
	}
}

// liveBytes returns the total size of the newest versions of the keys that have the given prefix.
func (e *Enforcer) liveBytes(ctx context.Context, prefix []byte) (live int64) {
	v := e.cfg.Machine.KV.View()
	defer v.Release()
	// After an error the sum is too low, which cannot cause a rejection.
	_ = v.Sizes(ctx, base.PrefixRange(prefix), func(_ []byte, k mvcc.KeySizes) { live += k.Live })
	return live
}
