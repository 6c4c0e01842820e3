package app

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/consensus/replica"
	"keelson/internal/ops/autopilot"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/ops/repair"
	"keelson/internal/ops/survey"
	"keelson/internal/server/closure"
	"keelson/internal/server/membersvc"
	"keelson/internal/state/auth"
	"keelson/internal/state/membership"
	"keelson/internal/storage/encryption"
)

// piloted is a running member as autopilot sees it.
type piloted struct {
	m      *Member
	former base.ClusterID // the cluster that `etcdutl recover` has replaced
	ended  chan error
	stop   func()
}

func newPiloted(m *Member, failed <-chan error, stop func()) *piloted {
	p := &piloted{m: m, ended: make(chan error, 1), stop: stop}
	p.former, _ = lostquorum.Former(m.out.FS, m.cfg.DataDir, m.r.clusterID)
	m.background.Go(func() {
		select {
		case err := <-failed:
			p.ended <- asHalt(err)
		case <-m.stopping:
		}
	})
	return p
}

// Failure waits until the member must be stopped, and returns why. It returns nil if ctx ends first.
func (m *Member) Failure(ctx context.Context) error {
	select {
	case err := <-m.Server.Failure():
		return err
	case err := <-m.Ended():
		return err
	case <-m.Server.Cluster.Removed():
		return errRemoved
	case <-ctx.Done():
		return nil
	}
}

// asHalt turns the errors that concern only the member's files into an *autopilot.Halt, because the process can go on
// without them. It returns other errors unchanged.
func asHalt(err error) error {
	halt := &autopilot.Halt{Err: err}
	lost, isLost := errors.AsType[*replica.LostLogError](err)
	switch {
	case errors.Is(err, errRemoved):
		halt.Kind = autopilot.Removed
	case errors.Is(err, repair.ErrRejoin):
		halt.Kind = autopilot.DamagedLog
	case errors.Is(err, repair.ErrFailed), repair.IsDamage(err):
		halt.Kind = autopilot.Damaged
	case isLost && !lost.Differs:
		halt.Kind, halt.Err = autopilot.LostLog, errors.New(lost.Reason)
	case isLost:
		halt.Err = fmt.Errorf("%s. This disk may have the only copy of acknowledged writes", lost.Reason)
	case errors.Is(err, encryption.ErrWrongKey):
		halt.Err = errors.New("some of its files were encrypted by an earlier member, as happens if a disk is mounted late")
	case errors.As(err, new(outlivedError)), errors.Is(err, errNoRaftLog), errors.Is(err, errNoKeyring):
	default:
		return err
	}
	return halt
}

func (p *piloted) Ended() <-chan error { return p.ended }

func (p *piloted) Stop() { p.stop() }

func (p *piloted) Info() autopilot.Info {
	r, s := p.m.r, p.m.Server
	leader := p.m.replica.State().Leader
	if p.m.replica.LeaderIsSilent() {
		leader = 0 // Otherwise a learner would make a cluster that has lost its voters look alive.
	}
	lastTerm, lastIndex := r.wal.Last()
	return autopilot.Info{
		Identity: autopilot.Identity{
			Member: r.memberID, Cluster: r.clusterID, Lineage: r.machine.Generation.Lineage(),
			FirstRevision: r.firstRevision, Origin: r.origin.Digest, Former: p.former,
		},
		Applied: s.Applied(), Members: r.machine.Members.All(), Leader: leader, LastTerm: lastTerm, LastIndex: lastIndex,
		Ready: isClosed(s.Ready()), Admits: !p.m.awaitsAdmission() && p.m.Closed.Check(nil) == nil,
		Auth: r.machine.Auth.View().Enabled(), Revision: r.machine.KV.PublishedRevision(),
		Replaying: !isClosed(s.Ready()) && s.Applied() < p.m.replica.Committed(),
		Problem:   p.problem(), BackedUp: p.m.Backups.HasSeenBackups(),
	}
}

// problem returns the first reason why the member rejects requests, other than autopilot itself.
func (p *piloted) problem() string {
	for _, reason := range p.m.Closed.Active() {
		if reason.Name != closureName {
			return reason.Text
		}
	}
	if alarms := p.m.Server.Alarms(); len(alarms) > 0 {
		return fmt.Sprintf("the %s alarm is raised, so writes are rejected; see etcdctl alarm list",
			etcdserverpb.AlarmType(alarms[0].Kind))
	}
	if unfit := p.m.Server.Health.Unfit(); unfit != "" {
		return fmt.Sprintf("%s cannot do its job: %s", p.m.cfg.Name, unfit)
	}
	return ""
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func (p *piloted) IsRemoved(id base.MemberID) bool { return p.m.r.machine.Members.IsRemoved(id) }

func (p *piloted) IsRoot(c control.Credentials) bool {
	users := p.m.r.machine.Auth.View()
	name, ok := survey.Identify(users, c)
	return ok && users.HasRole(name, auth.Root)
}

func (p *piloted) Dial(id base.MemberID, urls []string) {
	if p.IsRemoved(id) {
		return
	}
	p.m.peers.UpdatePeer(id, urls)
	if p.IsRemoved(id) { // The removal was applied in between.
		p.m.peers.RemovePeer(id)
	}
}

func (p *piloted) Reclaim(ctx context.Context) error { return p.m.Server.Cluster.Republish(ctx) }

func (p *piloted) Progress(ctx context.Context) (replica.Progress, bool) {
	s := p.m.Server
	ctx, cancel := s.Life().WithTimeout(ctx, p.m.cfg.Raft.RequestTimeout())
	defer cancel()
	progress, leads := p.m.replica.Progress(ctx)
	now := p.m.out.Clock.Now()
	for id, member := range progress.Members {
		member.RecentActive = id == p.m.ID() || member.RecentActive && s.Leader().ConnectedSince(id, now)
		progress.Members[id] = member
	}
	return progress, leads
}

func (p *piloted) Apply(ctx context.Context, term base.Term, members []membership.Member, c autopilot.Change) error {
	s := p.m.Server
	d := membersvc.Decision{Term: term, Members: members}
	d.Change.ID = c.Member.ID
	switch c.Action {
	case autopilot.AddLearner:
		d.Type, d.Change.Member = raftpb.ConfChangeAddLearnerNode, c.Member
	case autopilot.Promote:
		d.Type, d.Change.IsPromote = raftpb.ConfChangeAddNode, true
	case autopilot.Remove:
		d.Type = raftpb.ConfChangeRemoveNode
	case autopilot.Move:
		d.Type, d.Change.PeerURLs, d.Change.IsLearner = raftpb.ConfChangeUpdateNode, c.Member.PeerURLs, c.Member.IsLearner
	case autopilot.HandOver:
		ctx, cancel := s.Life().WithTimeout(ctx, p.m.cfg.Raft.RequestTimeout())
		defer cancel()
		return s.Leader().TransferTo(ctx, c.Member.ID)
	default:
		return fmt.Errorf("%s is not a step of the leader", c.Action)
	}
	// A member that has failed applies nothing more, and its pilot must get back to stopping it.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case err := <-p.ended:
			p.ended <- err
			cancel()
		case <-ctx.Done():
		}
	}()
	return s.Cluster.Decide(ctx, d)
}

// closureName is the name of the check in /readyz that fails while autopilot keeps clients out.
const closureName = "autopilot"

var errNotAdmitted = errs.New(errs.Unavailable, "etcdserver: this member does not serve clients yet")

// closeUntilVoter keeps clients out of a member under autopilot while awaitsAdmission is true.
func (m *Member) closeUntilVoter() {
	f := m.out.flight
	if f == nil {
		return
	}
	m.Server.Cluster.LimitRemovals(f.pilot.CheckRemoval)
	m.Closed.Add(closure.Reason{
		Name: closureName,
		Err: func() error {
			if m.awaitsAdmission() {
				return errNotAdmitted
			}
			return nil
		},
		Detail: m.whyNotAdmitted,
	})
}

// awaitsAdmission reports whether autopilot keeps clients out. It does until the member has caught up and is a voter
// of an open cluster, and never again after that.
func (m *Member) awaitsAdmission() bool {
	f := m.out.flight
	if f == nil || m.admitted.Load() {
		return false
	}
	own, isMember := m.r.machine.Members.Get(m.r.memberID)
	if !f.pilot.IsOpen() || !isClosed(m.Ready()) || !isMember || own.IsLearner {
		return true
	}
	if m.admitted.CompareAndSwap(false, true) {
		m.out.Logger.Info(logReady)
	}
	return false
}

// whyKeptOut returns the reason why autopilot keeps clients out, or "" if it does not.
func (m *Member) whyKeptOut() string {
	if !m.awaitsAdmission() {
		return ""
	}
	return m.whyNotAdmitted()
}

func (m *Member) whyNotAdmitted() string {
	if reason := m.out.flight.pilot.Waiting(); reason != "" {
		return reason
	}
	return "waiting: this member is starting"
}

// rejectsGRPC reports whether new gRPC connections are closed. etcd's clients spread their calls over all connected
// endpoints and do not retry writes, so an error would not be enough to send them to the other members.
func (m *Member) rejectsGRPC() bool { return m.Server.Health.Withdrawn() || m.awaitsAdmission() }

// problemTexts returns the member's problems, followed by what autopilot has to say.
func (m *Member) problemTexts() []string {
	texts := m.Server.Health.ProblemTexts()
	f := m.out.flight
	if f == nil || m.awaitsAdmission() { // The closure's reason has autopilot's text.
		return texts
	}
	for _, text := range []string{f.pilot.Waiting(), f.pilot.Note()} {
		if text != "" {
			texts = append(texts, text)
		}
	}
	return texts
}
