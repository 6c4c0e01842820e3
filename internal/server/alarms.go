package server

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state/alarm"
)

// shownAlarms are the alarms that the metrics show.
type shownAlarms map[alarm.Alarm]struct{}

// showAlarms updates the alarm metrics at startup, after an alarm entry and after a snapshot is installed. It
// runs on the apply goroutine.
func (a *Applier) showAlarms() {
	s := a.s
	raised := shownAlarms{}
	for _, al := range s.cfg.Machine.Alarms.List(alarm.None) {
		raised[al] = struct{}{}
		if _, shown := a.alarms[al]; !shown {
			s.cfg.Metrics.Alarm(al.Member, al.Kind.String(), true)
			s.log.Warn("alarm raised", zap.String("alarm", al.Kind.String()), zap.Stringer("from", al.Member))
		}
	}
	for al := range a.alarms {
		if _, still := raised[al]; !still {
			s.cfg.Metrics.Alarm(al.Member, al.Kind.String(), false)
			s.log.Warn("alarm disarmed", zap.String("alarm", al.Kind.String()), zap.Stringer("from", al.Member))
		}
	}
	a.alarms = raised
}

// spaceCluster implements space.Cluster.
type spaceCluster struct{ s *Server }

func (c spaceCluster) Members() (ids []base.MemberID) {
	for _, m := range c.s.cfg.Machine.Members.All() {
		ids = append(ids, m.ID)
	}
	return ids
}

func (c spaceCluster) IsKeelson(id base.MemberID) bool { return c.s.isKeelson(id) }

func (c spaceCluster) Connected(id base.MemberID) bool {
	return c.s.leader.ConnectedSince(id, c.s.cfg.Clock.Now())
}

func (c spaceCluster) StandsInFor(ctx context.Context, id base.MemberID) bool {
	if c.s.leader.Term() == 0 {
		return false
	}
	if !c.Connected(id) { // which includes a member that was removed
		return true
	}
	progress, ok := c.s.rep.Progress(ctx)
	return ok && progress.Members[id].Impaired
}

func (c spaceCluster) Linearize(ctx context.Context) error { return c.s.Linearize(ctx) }

func (c spaceCluster) ProposeMarked(ctx context.Context, r *pb.AlarmRequest, mark alarm.Mark) error {
	body, err := proto.Marshal(r)
	if err != nil {
		return err
	}
	out, err := c.s.propose(caller.Blocking(ctx), proposal{kind: wire.KindAlarm, body: mark.AppendTo(body), marked: true})
	out.resp.Release()
	return err
}

func (c spaceCluster) oldVersions(ctx context.Context) (bytes int64, err error) {
	err = c.s.cfg.Guard.Do("quota warning", func() error {
		usage, err := c.s.Operations.CountKeys(ctx, &keelsonv1.UsageRequest{Fresh: true})
		bytes = usage.GetTotal().GetHistoryBytes()
		return err
	})
	return bytes, err
}
