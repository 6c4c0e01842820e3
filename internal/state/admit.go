package state

import (
	"errors"

	"keelson/internal/base/errs"
	"keelson/internal/state/alarm"
)

// admit decodes a request, returns its quota cost, and rejects it if the caller lacks permission or
// an alarm forbids it. Permissions and alarms are both replicated, so all members reject the same
// entries. It checks the root role first, then the CORRUPT and NOSPACE alarms, then key permissions.
func (a *apply) admit() (cost int64, err error) {
	if a.rules.root {
		if err := a.caller.CheckRoot(); err != nil {
			return 0, err
		}
	}
	if a.rules.decode != nil {
		if err := a.rules.decode(a); err != nil {
			return 0, err
		}
	}
	if a.rules.cost != nil {
		cost = a.rules.cost(a)
	}
	switch {
	case a.rules.stopsOnCorrupt && a.Alarms.Active(alarm.Corrupt):
		return cost, errs.ErrCorrupt
	case cost > 0 && a.Alarms.Active(alarm.NoSpace):
		return cost, errs.ErrNoSpace
	case a.rules.may != nil:
		return cost, a.rules.may(a)
	}
	return cost, nil
}

func (a *apply) decodePut() error    { return a.unmarshalWire(a.putReq.UnmarshalWire) }
func (a *apply) decodeDelete() error { return a.unmarshalWire(a.deleteReq.UnmarshalWire) }
func (a *apply) decodeTxn() error    { return a.unmarshalWire(a.txnReq.UnmarshalWire) }

func (a *apply) putCost() int64   { return PutCost(&a.putReq) }
func (a *apply) txnCost() int64   { return TxnCost(&a.txnReq) }
func (a *apply) leaseCost() int64 { return LeaseCost }

// isRejection reports whether err merely rejects a request. Any other error stops the member.
func isRejection(err error) bool {
	var e *errs.Error
	return errors.As(err, &e)
}
