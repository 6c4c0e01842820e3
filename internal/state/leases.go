package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/lease"
)

func (a *apply) leaseGrant() error {
	var r wire.LeaseGrantRequest
	if err := a.unmarshalWire(r.UnmarshalWire); err != nil {
		return err
	}
	in, err := a.Leases.Grant(r.ID, r.TTL)
	if err != nil {
		return err
	}
	a.res.Granted = in
	return nil
}

// leaseRevoke deletes the lease and its keys. All keys are deleted in one revision, in byte order.
func (a *apply) leaseRevoke() error {
	var r wire.LeaseRevokeRequest
	if err := a.unmarshalWire(r.UnmarshalWire); err != nil {
		return err
	}
	if err := a.MayWriteLease(a.caller, r.ID); err != nil {
		return err
	}
	keys, ok := a.Leases.Keys(r.ID)
	if !ok {
		return errs.ErrLeaseNotFound
	}
	tx := a.KV.Begin()
	defer tx.End()
	a.res.Done = Operations{Deletes: len(keys)}.together()
	if err := tx.DeleteKeys(keys); err != nil {
		return err
	}
	a.res.Revoked = r.ID
	return a.Leases.Revoke(r.ID)
}

func (a *apply) leaseCheckpoint() error {
	var r pb.LeaseCheckpointRequest
	if err := a.unmarshal(&r); err != nil {
		return err
	}
	for _, c := range r.Checkpoints {
		in := lease.Info{ID: base.LeaseID(c.ID), Remaining: c.Remaining_TTL}
		a.Leases.Checkpoint(in.ID, in.Remaining)
		a.res.Checkpoints = append(a.res.Checkpoints, in)
	}
	return nil
}
