package state

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/alarm"
	"keelson/internal/state/membership"
)

func (a *apply) alarm() error {
	var r pb.AlarmRequest
	if err := a.unmarshal(&r); err != nil {
		return err
	}
	al := alarm.Alarm{Member: base.MemberID(r.MemberID), Kind: alarm.Kind(r.Alarm)}
	switch r.Action {
	case pb.AlarmRequest_GET:
		a.res.Alarms = a.Alarms.List(al.Kind)
	case pb.AlarmRequest_ACTIVATE:
		if al.Kind == alarm.None {
			break
		}
		if mark, ok := alarm.MarkOf(a.body); ok && al.Kind == alarm.NoSpace {
			a.Alarms.ActivateMarked(al.Member, mark)
		} else {
			a.Alarms.Activate(al)
		}
		a.res.Alarms = []alarm.Alarm{al}
	case pb.AlarmRequest_DEACTIVATE:
		_, a.res.Marked = a.Alarms.Mark(al)
		if a.Alarms.Deactivate(al) {
			a.res.Alarms = []alarm.Alarm{al}
		}
	default:
		return errs.ErrUnknownMethod
	}
	return nil
}

func (a *apply) clusterVersion() error {
	var r membershippb.ClusterVersionSetRequest
	if err := a.unmarshal(&r); err != nil {
		return err
	}
	a.setVersion(r.Ver)
	return nil
}

func (a *apply) setVersion(version string) {
	a.res.VersionBefore = a.Members.SetVersion(version)
	a.res.Version = version
}

func (a *apply) memberAttributes() error {
	var r membershippb.ClusterMemberAttrSetRequest
	if err := a.unmarshal(&r); err != nil {
		return err
	}
	a.Generation.apply(a.res.Index, a.body)
	at := r.GetMemberAttributes()
	return a.setAttributes(base.MemberID(r.Member_ID), at.GetName(), at.GetClientUrls())
}

func (a *apply) setAttributes(id base.MemberID, name string, clientURLs []string) error {
	if !a.Members.SetAttributes(id, membership.ValidName(name), clientURLs) {
		return invalid(fmt.Errorf("attributes of member %s, which is not in the cluster", id))
	}
	return nil
}

func (a *apply) downgrade() error {
	var r membershippb.DowngradeInfoSetRequest
	if err := a.unmarshal(&r); err != nil {
		return err
	}
	a.Members.SetDowngrade(membership.Downgrade{Enabled: r.Enabled, Target: r.Ver})
	return nil
}
