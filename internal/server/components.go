package server

import (
	"context"

	"go.etcd.io/etcd/api/v3/membershippb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/leader"
	"keelson/internal/consensus/readindex"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/admission"
	"keelson/internal/server/authsvc"
	"keelson/internal/server/autocompact"
	"keelson/internal/server/caller"
	"keelson/internal/server/catchup"
	"keelson/internal/server/checkpointer"
	"keelson/internal/server/compactor"
	"keelson/internal/server/generation"
	"keelson/internal/server/hashcheck"
	"keelson/internal/server/health"
	"keelson/internal/server/leasesvc"
	"keelson/internal/server/limits"
	"keelson/internal/server/maintsvc"
	"keelson/internal/server/membersvc"
	"keelson/internal/server/opssvc"
	"keelson/internal/server/readsvc"
	"keelson/internal/server/slowlog"
	"keelson/internal/server/space"
	"keelson/internal/server/versionsvc"
	"keelson/internal/state/membership"
)

// Parts holds the components of a member other than the write path. Other packages use the exported fields.
// New sets the callers, Queues, Generation and Users fields; Bind sets the rest.
type Parts struct {
	Reads       *readsvc.Service       // serves ranges and read-only transactions
	rounds      *readindex.Rounds      // combines linearizable reads
	leader      *leader.Tracker        // knows which member leads
	callers     *caller.Resolver       // finds the user of a request
	Queues      *admission.Controller  // orders requests under a backlog
	Limits      *limits.Enforcer       // checks requests against the limits
	slow        *slowlog.Log           // logs slow requests
	Maintenance *maintsvc.Service      // serves etcd's Maintenance service
	Operations  *opssvc.Service        // reports on the key space and the queues
	Generation  *generation.Manager    // settles the generation of the cluster
	Users       *authsvc.Manager       // changes users and logs them in
	Leases      *leasesvc.Manager      // serves leases and revokes them when they expire
	Cluster     *membersvc.Manager     // changes the members of the cluster
	Versions    *versionsvc.Manager    // decides the version of the cluster and downgrades it
	CatchUp     *catchup.Manager       // sends snapshots to members that are behind, and receives them
	HashCheck   *hashcheck.Checker     // finds members whose data differs
	Health      *health.Monitor        // knows the problems of this member
	Space       *space.Manager         // keeps the revision log below its quota
	checkpoints *checkpointer.Manager  // makes the applied state durable
	compactor   *compactor.Compactor   // runs compactions
	retention   *autocompact.Compactor // compacts automatically
}

// Callers returns the resolver that finds the user of a request.
func (p *Parts) Callers() *caller.Resolver { return p.callers }

// Leader returns the tracker that knows which member leads.
func (p *Parts) Leader() *leader.Tracker { return p.leader }

// Life returns the group that ends when the server stops.
func (s *Server) Life() *lifecycle.Group { return s.life }

func (s *Server) newGeneration() *generation.Manager {
	c := &s.cfg
	return generation.New(generation.Config{
		ID: c.MemberID, ClusterID: c.ClusterID, Origin: c.Origin, NewID: c.NewGenerationID,
		ElectionTimeout: c.ElectionTimeout, Machine: c.Machine, Member: s, Peers: s.peers, Ready: s.ready,
		Attributes: func() *membershippb.ClusterMemberAttrSetRequest { return s.Cluster.Attributes() },
		Propose: func(ctx context.Context, body []byte) error {
			out, err := s.propose(caller.Blocking(ctx), proposal{kind: wire.KindClusterMemberAttrSet, body: body})
			out.resp.Release()
			return err
		},
		Checkpoint: func(ctx context.Context) error { return s.checkpoints.Take(ctx, checkpointer.Keep) },
		SameKeys: func(ctx context.Context, with []membership.Member, rev int64) map[base.MemberID]bool {
			return s.HashCheck.SameKeys(ctx, with, rev, s.Log().Stats().LiveBytes)
		},
		Publish: func(v generation.Verdict) {
			s.HashCheck.SetDispute(hashcheck.Dispute{Different: v.Different, Outvoted: v.Outvoted})
			s.Health.ReportOtherKeys(v.Problem)
		},
		Clock: c.Clock, Life: s.life, Logger: s.log,
	})
}

// Bind connects the server to its replica, and the peer transport to the known members. It must be called
// before the replica is started.
func (s *Server) Bind(r *replica.Replica) {
	s.rep = r
	c := &s.cfg
	s.rounds = readindex.New(readindex.Config{
		Ask: r.ReadIndex, Queue: r.QueueReadIndex, Submit: r.Submit,
		NextID: s.ids.next, Applied: s.Applied, Slow: s.readIsSlow,
		Leads: func() base.Term { return s.leader.Term() }, Now: c.Clock.Now,
	})
	s.leader = leader.New(leader.Config{
		ID: c.MemberID, ElectionTimeout: c.ElectionTimeout, RequestTimeout: c.requestTimeout(),
		Members: c.Machine.Members, Replica: r, Reads: s.rounds, Peers: s.peers, Applied: s.Applied,
		Clock: c.Clock, Life: s.life, Logger: s.log,
	})
	s.compactor = compactor.New(compactor.Config{
		KV:       s.kv,
		Pace:     c.Compaction,
		Clock:    c.Clock,
		Life:     s.life,
		Logger:   s.log,
		Metrics:  c.Metrics,
		Nudge:    r.Nudge,
		Finished: func() { s.Space.Reclaim() },
		Sizes:    func() []zap.Field { return space.Sizes(s.Log().Stats()) },
	})
	s.Space = space.New(space.Config{
		ID: c.MemberID, Quota: c.QuotaBytes, Member: s, KV: s.kv, Alarms: c.Machine.Alarms, WAL: c.WAL,
		FS: c.FS, Dir: c.SnapDir, Compactor: s.compactor, Ready: s.ready,
		Cluster: spaceCluster{s}, OldVersions: spaceCluster{s}.oldVersions,
		AutoCompaction: c.Retention != autocompact.Policy{},
		DiskFull:       func() { s.Health.ReportDiskFull() },
		Clock:          c.Clock, Life: s.life, Logger: s.log, Metrics: c.Metrics,
	})
	s.checkpoints = checkpointer.New(checkpointer.Config{
		Describe: s.Applier.Describe,
		Member:   s, Machine: c.Machine, Replica: r, WAL: c.WAL, Space: s.Space, Compactor: s.compactor,
		HoldsLog: func(below base.Index) bool { return s.CatchUp.HoldsLog(below) },
		FS:       c.FS, Keys: c.Keys, Dir: c.SnapDir, Kept: c.Checkpoints, Policy: c.Checkpointing,
		Clock: c.Clock, Life: s.life, Logger: s.log, Metrics: c.Metrics,
	})
	s.Space.SetCheckpoints(s.checkpoints)
	s.Health = health.New(health.Config{
		ElectionTimeout: c.ElectionTimeout, Members: c.Machine.Members, Leader: s.leader, SpaceOK: s.Space.OK,
		CheckDisk: s.Space.CheckDisk, Replica: r, Generations: s.peers,
		Metrics: c.Metrics, Clock: c.Clock, Life: s.life, Logger: s.log, Guard: c.Guard,
	})
	s.retention = autocompact.New(autocompact.Config{
		Policy: c.Retention, KV: s.kv, Leader: s.leader, Member: s, Clock: c.Clock, Life: s.life, Logger: s.log,
	})
	s.HashCheck = hashcheck.New(hashcheck.Config{
		ID:                c.MemberID,
		ClusterID:         c.ClusterID,
		Intervals:         c.Checks,
		RequestTimeout:    c.requestTimeout(),
		KV:                s.kv,
		Members:           c.Machine.Members,
		Leader:            s.leader,
		Peers:             s.peers,
		Ready:             s.ready,
		Digests:           &s.Applier.digests,
		RequestCheckpoint: s.checkpoints.Request,
		SetDiverged:       r.SetDiverged,
		HasGeneration:     func() bool { return s.Generation.Current().ID != 0 },
		Disputed:          s.Generation.Disputed,
		Member:            s,
		ReadError:         s.fault.check,
		Clock:             c.Clock,
		Life:              s.life,
		Logger:            s.log,
	})
	s.HashCheck.RestoreDigests(c.Sections, c.Applied)
	s.Cluster = membersvc.New(membersvc.Config{
		ID: c.MemberID, ClusterID: c.ClusterID, Name: c.Name, ClientURLs: c.ClientURLs,
		Strict: !c.LaxReconfig, Alone: c.Peers == nil, RequestTimeout: c.requestTimeout(),
		Members: c.Machine.Members, Leader: s.leader, Callers: s.callers, Peers: s.peers, Member: s,
		ProposeAttributes: s.Generation.ProposeAttributes, ProposeAsLeader: s.ProposeChangeAsLeader,
		Progress: r.Progress, Metrics: s.counts, Clock: c.Clock, Life: s.life, Logger: s.log,
	})
	s.Versions = versionsvc.New(s.versionsConfig())
	s.Cluster.ConnectPeers()
	s.CatchUp = catchup.New(catchup.Config{
		Member: catchupMember{s}, Machine: c.Machine, Replica: r, Peers: s.peers, Metrics: c.Metrics,
		Life: s.life, Clock: c.Clock, Logger: s.log, FS: c.FS, SnapDir: c.SnapDir,
		Transfer: c.Receive, HashBytes: c.HashBytes, RunBytes: c.RunBytes, FreeSpace: s.purgeRaftLog,
		Diverged:   s.HashCheck.SignalOutvoted,
		IsOutvoted: func() bool { return s.HashCheck.Equality().Outvoted },
	})
	s.Leases = leasesvc.New(leasesvc.Config{
		Machine: c.Machine, ElectionTimeout: c.ElectionTimeout, RequestTimeout: c.requestTimeout(),
		Checkpoints: c.LeaseCheckpoints, IsKeelson: s.isKeelson, Ready: s.ready,
		Leader: s.leader, Callers: s.callers, Peers: s.peers, Member: s,
		NextID: s.ids.next, Revision: s.revision, Header: s.pbHeader,
		Clock: c.Clock, Life: s.life, Logger: s.log, Metrics: c.Metrics, Guard: c.Guard,
	})
	s.Limits = limits.New(limits.Config{Queues: s.Queues, Machine: c.Machine, Callers: s.callers, Clock: c.Clock})
	s.slow = slowlog.New(slowlog.Config{
		Limit: c.SlowApply, HideKeys: c.HideKeys, NextID: s.ids.next, Guard: c.Guard, Metrics: c.Metrics, Logger: s.log,
	})
	s.Reads = readsvc.New(s.readsConfig())
	s.Maintenance = maintsvc.New(maintsvc.Config{
		Version: c.Version, QuotaBytes: c.QuotaBytes,
		Machine: c.Machine, Member: s, Replica: r, Leader: s.leader, Callers: s.callers, Header: s.pbHeader,
		StorageVersion: s.Versions.Storage, Unfit: s.Health.Unfit, Defragment: s.Space.Defragment,
		Export: s.CatchUp.Export, ReadError: s.fault.check, Metrics: c.Metrics, Clock: c.Clock,
	})
	s.Operations = opssvc.New(opssvc.Config{
		ID: c.MemberID, Name: c.Name, QuotaBytes: c.QuotaBytes,
		ViewFor: c.Machine.ViewFor, AwaitScan: s.Reads.AwaitScan,
		KV: s.kv, Member: s, Queues: s.Queues, Callers: s.callers, Ready: s.ready, CatchUp: s.catchesUp,
		Clock: c.Clock, Life: s.life, Guard: c.Guard,
	})
	s.Operations.RestoreTimes(c.Sections)
}

func (s *Server) usersConfig() authsvc.Config {
	c := &s.cfg
	return authsvc.Config{
		Options: c.Logins, FairQueueing: c.Admission.Fair, Store: c.Machine.Auth, Tokens: c.Tokens,
		Callers: s.callers, Member: s, Header: s.pbHeader, Metrics: c.Metrics, Logger: s.log,
	}
}

func (s *Server) versionsConfig() versionsvc.Config {
	c := &s.cfg
	return versionsvc.Config{
		ID: c.MemberID, ClusterID: c.ClusterID, Server: c.Version, Storage: c.StorageVersion,
		DowngradeCheck: c.DowngradeCheck, RequestTimeout: c.requestTimeout(),
		Members: c.Machine.Members, Leader: s.leader, Callers: s.callers, Peers: s.peers, Member: s,
		Checkpoint:        func(ctx context.Context) error { return s.checkpoints.Take(ctx, checkpointer.Keep) },
		RequestCheckpoint: s.checkpoints.Request,
		CompactLog:        s.rep.Compact,
		Metrics:           s.counts, Clock: c.Clock, Life: s.life, Logger: s.log,
	}
}

// catchesUp waits until the member has applied everything that is committed, and reports whether it has. Unlike
// Linearize, it does not count or log a failure, because no client is waiting.
func (s *Server) catchesUp() bool {
	if s.isCurrent() {
		return true
	}
	r := s.rounds.Join()
	select {
	case <-r.Done():
		return r.Err() == nil
	case <-s.life.Done():
		return false
	}
}

// Start starts the goroutines of the server. The caller starts the replica.
func (s *Server) Start() {
	s.life.Go("checkpointer", s.checkpoints.Run)
	s.life.Go("reclaimer", s.Space.RunReclaim)
	s.life.Go("index writer", s.checkpoints.RunIndex)
	s.life.Go("compactor", s.compactor.Run)
	s.life.Go("leases", s.Leases.Run)
	s.life.Go("inherited lease checkpoints", s.Leases.ClearInherited)
	s.life.Go("monitor", s.Health.Run)
	s.life.Go("disk monitor", s.Health.RunDisk)
	s.life.Go("condition", s.Health.RunCondition)
	s.life.Go("publisher", func() {
		if s.Cluster.Publish() {
			close(s.ready)
		}
	})
	s.life.Go("generation", s.Generation.Run)
	s.life.Go("alarmer", s.Space.RunAlarm)
	s.life.Go("alarm clearer", s.Space.RunClear)
	s.life.Go("quota warnings", s.Space.RunWarnings)
	s.life.Go("cluster version", s.Versions.Run)
	s.life.Go("storage version", s.Versions.RunStorage)
	s.life.Go("downgrade", s.Versions.RunDowngrade)
	s.life.Go("leaver", s.Cluster.Run)
	s.life.Go("retention", s.retention.Run)
	s.life.Go("corrupt check", s.HashCheck.Run)
	s.life.Go("compact hash check", s.HashCheck.RunCompactions)
	s.life.Go("digests", s.HashCheck.RunDigests)
	s.life.Go("reader", func() { s.repeatReads(s.cfg.Clock) })
	s.life.Go("reads", s.Reads.Run)
	s.life.Go("sweeper", s.sweepLoop)
	s.life.Go("timeline", s.Operations.RunTimeline)
}
