package state

import (
	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// This file defines the permissions that requests need while authentication is enabled. They are checked
// when an entry is applied, and when a read-only transaction is served without the raft log.

// Authorize returns the error with which a request would currently be rejected because of its caller.
// It returns nil if the request is permitted, or if that can only be checked during apply.
func (m *Machine) Authorize(c auth.Caller, kind wire.Kind, body []byte) error {
	if c.CheckRoot() == nil { // this also succeeds if authentication is disabled
		return nil
	}
	a := &apply{Machine: m, kind: kind, rules: RulesOf(kind), body: body, caller: c}
	if _, err := a.admit(); isRejection(err) {
		return err
	}
	// A transaction without keys needs no permission, so unauthenticated clients could fill the raft
	// log with large transactions. This check is not repeated during apply.
	if kind == wire.KindTxn && len(body) > anonymousTxnBytes {
		return c.CheckKnown()
	}
	return nil
}

const anonymousTxnBytes = 1 << 10

// ViewFor returns the published view, for a read whose permissions were checked against c. The view may be newer than
// that check, so ViewFor returns ErrAuthOldRevision if users or roles have changed since, or if authentication has been
// enabled. All reads of keys on behalf of clients get their views here. The caller must release the view.
func (m *Machine) ViewFor(c auth.Caller) (*mvcc.View, error) {
	v := m.KV.View()
	err := c.CheckStill(m.Auth)
	if c.MayAll() && m.Auth.View().Enabled() {
		err = errs.ErrAuthOldRevision
	}
	if err != nil {
		v.Release()
		return nil, err
	}
	return v, nil
}

func (a *apply) mayPutIt() error    { return a.mayPut(a.caller, &a.putReq) }
func (a *apply) mayDeleteIt() error { return mayDelete(a.caller, &a.deleteReq) }
func (a *apply) mayTxnIt() error    { return a.MayTxn(a.caller, &a.txnReq) }

func (m *Machine) mayPut(c auth.Caller, r *wire.PutRequest) error {
	key := base.KeyRange{Key: r.Key}
	if err := c.CheckWrite(key); err != nil {
		return err
	}
	// A user that may not revoke the lease must not attach a key to it.
	if err := m.MayWriteLease(c, r.Lease); err != nil {
		return err
	}
	if r.PrevKV {
		return c.CheckRead(key)
	}
	return nil
}

func mayDelete(c auth.Caller, r *wire.DeleteRangeRequest) error {
	if err := c.CheckWrite(r.Range()); err != nil || !r.PrevKV {
		return err
	}
	return c.CheckRead(r.Range())
}

// MayTxn checks the caller's permissions for the compares and for both branches, regardless of which
// branch would be executed.
func (m *Machine) MayTxn(c auth.Caller, r *wire.TxnRequest) error {
	if c.MayAll() {
		return nil
	}
	for i := range r.Compare {
		if err := c.CheckRead(r.Compare[i].Range()); err != nil {
			return err
		}
	}
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			if err := m.mayOp(c, &ops[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *Machine) mayOp(c auth.Caller, op *wire.RequestOp) error {
	switch {
	case op.Range != nil:
		return c.CheckRead(op.Range.Range())
	case op.Put != nil:
		return m.mayPut(c, op.Put)
	case op.DeleteRange != nil:
		return mayDelete(c, op.DeleteRange)
	case op.Txn != nil:
		return m.MayTxn(c, op.Txn)
	}
	return nil
}

// MayWriteLease checks that the caller may write all keys of a lease, which is required to revoke or
// renew it. A lease that does not exist has no keys.
func (m *Machine) MayWriteLease(c auth.Caller, id base.LeaseID) error {
	return m.mayLease(c, id, true)
}

// MayReadLease checks that the caller may read all keys of a lease.
func (m *Machine) MayReadLease(c auth.Caller, id base.LeaseID) error {
	return m.mayLease(c, id, false)
}

// leaseCaller identifies a caller and a type of access, as the cache key for lease.Store.AllKeys.
type leaseCaller struct {
	auth.Rights
	write bool
}

func (m *Machine) mayLease(c auth.Caller, id base.LeaseID, write bool) (err error) {
	if id == 0 || c.CheckRoot() == nil { // CheckRoot also succeeds if authentication is disabled
		return nil
	}
	check := c.CheckRead
	if write {
		check = c.CheckWrite
	}
	m.Leases.AllKeys(id, leaseCaller{c.Rights(), write}, func(key string) bool {
		err = check(base.KeyRange{Key: []byte(key)})
		return err == nil
	})
	return err
}
