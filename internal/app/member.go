package app

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"path"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/config/tlsconf"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/consensus/replica"
	"keelson/internal/frontend/rpc"
	"keelson/internal/ops/autopilot"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/backup/scheduler"
	"keelson/internal/ops/reencrypt"
	"keelson/internal/ops/scrub"
	"keelson/internal/ops/survey"
	"keelson/internal/server"
	"keelson/internal/server/admission"
	"keelson/internal/server/authsvc"
	"keelson/internal/server/authsync"
	"keelson/internal/server/autocompact"
	"keelson/internal/server/checkpointer"
	"keelson/internal/server/closure"
	"keelson/internal/server/compactor"
	"keelson/internal/server/hashcheck"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/transfer"
	"keelson/internal/state/watch"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/telemetry/observability"
	"keelson/internal/telemetry/timeseries"
	"keelson/internal/telemetry/traffic"
)

// Outside holds a member's dependencies on its environment, so that tests and the simulator can replace them.
type Outside struct {
	FS        vfs.FS
	Clock     clock.Clock
	Logger    *zap.Logger
	Metrics   *observability.Metrics
	Rand      *rand.Rand
	Secret    io.Reader     // source of secure random bytes; nil means the system's source
	Lookup    config.Lookup // resolves host names
	LookupSRV LookupSRV
	DialPeer  DialFunc      // connects to other members; nil means the real network
	PeerTLS   *tlsconf.Side // for https peers; nil means no certificate and the system's CAs
	LockDB    LockDB        // locks etcd's database during an adoption
	Args      []string      // command line of the process, for /debug/vars
	GitSHA    string        // commit that the binary was built from, for the log
	Sizes     Sizes

	// Resources measures the process and its disk. If it is nil, their figures are 0.
	Resources observability.Resources
	// opened holds the TLS sides that the process has already opened, by name. Under autopilot they outlive each
	// member, so that the CAs in force survive a damaged file, and so that autopilot's own requests follow a rotation.
	opened map[string]*tlsconf.Side

	// Notify tells the init daemon that startup is taking a long time. May be nil.
	Notify func(state string) error
	// HoldSignals delays signals during an adoption, see lifecycle.HoldSignals. May be nil.
	HoldSignals func(onSignal func()) (release func())
	// Repairing is called, at most once, when startup needs data from other members to repair this member.
	// The other members call back to verify this member's requests, so the caller must serve the given handler on
	// the peer URLs until StartMember returns. May be nil.
	Repairing func(peers http.Handler)
	// Waiting is called with the reason why a member without data does not bootstrap yet, and with "" when the wait
	// is over. Repairing is called too, so that probes are served meanwhile. May be nil.
	Waiting func(reason string)
	// Restarts is set if the caller starts the member again after repair.ErrRestart.
	Restarts bool
	// Getenv and RunProgram are used by the key sources of --encryption-key. They may be nil if there are no such
	// sources.
	Getenv     func(name string) string
	RunProgram keyring.RunFunc
	// OnContention is passed on as admission.Config.OnContention. May be nil.
	OnContention func(bool)
	// BackupStore, if not nil, receives the backups instead of the store that --backup-url names.
	BackupStore backup.Store
	// WrapTransport wraps the transport of raft messages, for the simulation. May be nil.
	WrapTransport func(replica.Transport) replica.Transport

	flight *flight // set by RunAutopilot
}

// LockDB is the type of etcddb.Lock.
type LockDB func(name string, timeout time.Duration) (io.Closer, error)

// Sizes holds limits that have no flag. Zero selects the default. Tests use small values.
type Sizes struct {
	WALSegmentBytes    int64 // size of a raft log file
	RevlogSegmentBytes int64
	RevlogTailBytes    int
	CheckpointBytes    int64 // bytes of raft log between checkpoints
	IndexRecords       int64 // minimum number of records for which an index file is written
	IndexBytes         int64 // bytes of raft log between rewrites of the index file
	WindowWrites       int64 // admission.Config.Writes
	BatchBytes         int   // server.Config.BatchBytes
}

// Member is a running member without listeners.
type Member struct {
	cfg     *config.Config
	out     Outside
	plan    memoryPlan
	r       *recovered
	tokens  auth.Tokens
	hub     *watch.Hub
	replica *replica.Replica
	peers   peers
	series  *timeseries.Recorder // nil with --usage-metrics=false
	records *scrub.Records       // nil without --self-repair
	traffic *traffic.Meter
	surveys *survey.Service

	reporter *reporter

	calls    *peerapi.Calls    // this member's requests to Keelson's own peer endpoints
	verifier *peerapi.Verifier // verifies requests from other members

	ready      <-chan struct{} // see Ready
	ended      chan error      // see Ended
	stopping   chan struct{}   // closed by Stop
	admitted   atomic.Bool     // see awaitsAdmission
	background sync.WaitGroup

	Closed     closure.Set    // the reasons why the member serves no clients
	Memory     *memory.Budget // for clients' connections
	Server     *server.Server
	Conversion *reencrypt.Manager
	Backups    *scheduler.Manager
	Scrub      *scrub.Manager
	AuthFile   *authsync.Syncer // nil without --auth-file
}

// StartMember recovers or bootstraps a member and starts it. Election and registration happen in
// the background, see Server.Ready. Other members can connect when a listener serves PeerHandler.
func StartMember(ctx context.Context, cfg *config.Config, out Outside) (*Member, error) {
	tokens, err := newTokens(cfg, out) // before anything is written
	if err != nil {
		return nil, err
	}
	calls, err := newCalls(out.Secret)
	if err != nil {
		return nil, err
	}
	newGenerationID, err := newGenerationIDs(out.Secret)
	if err != nil {
		return nil, err
	}
	repairing := sync.OnceFunc(func() {
		if out.Repairing != nil {
			out.Repairing(peerHandlerDuringRepair(calls))
		}
	})
	files := &descriptorWaiter{clock: out.Clock, logger: out.Logger, stopped: make(chan struct{})}
	out.FS = files.retryOnEMFILE(out.FS)
	plan := planMemory(cfg)
	backups, err := backupConfig(&cfg.Backup, plan.uploadPart, out)
	if err != nil {
		return nil, err
	}
	var records *scrub.Records
	if cfg.Scrub.SelfRepair {
		records = scrub.NewRecords(out.Clock, out.Logger)
	}
	rc := recoverer{
		records:     records,
		cfg:         cfg,
		fs:          out.FS,
		clock:       out.Clock,
		logger:      out.Logger,
		sizes:       out.Sizes,
		lookup:      out.Lookup,
		lookupSRV:   out.LookupSRV,
		dialPeer:    out.DialPeer,
		peerTLS:     out.toPeers(),
		lockDB:      out.LockDB,
		notify:      out.Notify,
		getenv:      out.Getenv,
		runProgram:  out.RunProgram,
		holdSignals: out.HoldSignals,
		repairing:   repairing,
		calls:       calls,
		flight:      out.flight,
		onWrite:     out.Metrics.WALWritten,
		onSync:      out.Metrics.WALSynced,

		newGenerationID: newGenerationID,
		waiting:         func(string) {},
	}
	if backups.Store != nil {
		rc.backups = backup.NewRepository(backups.Store, backups.Key)
	}
	if out.Waiting != nil {
		rc.waiting = out.Waiting
	}
	r, err := rc.run(ctx)
	if err != nil {
		return nil, err
	}
	if err := checkLearners(r, cfg.Cluster.MaxLearners); err != nil {
		return nil, errors.Join(err, r.close())
	}
	m := &Member{
		cfg:      cfg,
		out:      out,
		plan:     plan,
		r:        r,
		tokens:   tokens,
		ended:    make(chan error, 1),
		stopping: files.stopped,
		records:  records,
		calls:    calls,
	}
	if err := m.build(newGenerationID); err != nil {
		return nil, errors.Join(err, r.close())
	}
	m.Backups = m.newBackups(backups)
	if !r.isNew && cfg.Gates.Enabled(config.GateInitialCorruptCheck) {
		if err := m.checkAtStart(ctx, repairing); err != nil {
			out.Logger.Error("checkInitialHashKV failed", zap.Error(err))
			m.peers.Stop()
			return nil, errors.Join(err, r.close())
		}
	}
	files.running.Store(true)
	m.out.Metrics.SetMember(r.memberID)
	m.out.Metrics.Register(observability.MemoryCollector(m.plan.limit, m.Memory, m.stateBytes))
	m.resizeBudget()
	m.hub.Start()
	m.replica.Start()
	m.Server.Start()
	m.startAuthFile()
	m.closeUntilVoter()
	ctx = m.untilStopped()
	m.background.Go(func() { m.Memory.Run(ctx) })
	m.runEncryption(ctx)
	m.runBackups(ctx)
	m.runScrub(ctx)
	m.runRepair(ctx)
	m.runUsageMetrics(ctx)
	m.runAdmission(ctx)
	m.runSeries(ctx)
	m.background.Go(func() { m.traffic.Run(ctx) })
	m.defragAtStart()
	if r.plan.Joining {
		// The raft log does not have the other members yet.
		for id, urls := range others(r.plan.Members, r.memberID) {
			m.peers.AddPeer(id, urls)
		}
	}
	if cfg.Raft.InitialTickAdvance {
		m.background.Go(m.advanceTicks)
	}
	return m, nil
}

// checkLearners returns an error if there are more learners than --max-learners allows.
func checkLearners(r *recovered, limit int) error {
	n := 0
	for _, m := range r.machine.Members.All() {
		if m.IsLearner {
			n++
		}
	}
	if n > limit {
		return errors.New("membership: too many learner members in cluster")
	}
	return nil
}

// build creates the member's components without starting them.
func (m *Member) build(newGenerationID func() base.GenerationID) (err error) {
	quota, limited := m.cfg.Storage.Quota()
	if !limited {
		quota = -1
	}
	m.Memory = m.newBudget()
	m.hub = watch.NewHub(watch.Config{
		Source:           func() watch.SourceView { return m.r.machine.KV.View() },
		Clock:            m.out.Clock,
		Logger:           m.out.Logger,
		Rand:             m.out.Rand,
		Memory:           m.Memory,
		LocalSource:      func() watch.SourceView { return mvcc.LocalView{View: m.r.machine.KV.View()} },
		MaxFragmentBytes: rpc.MaxMessageBytes(int(m.cfg.Limits.MaxRequestBytes)),
		ProgressInterval: m.cfg.Watch.ProgressNotifyInterval,
	})
	m.traffic = traffic.New(m.out.Clock)
	m.traffic.Guard = m.out.Metrics.Guard
	m.traffic.HideKeys = !m.cfg.LogKeys
	m.peers = m.newPeers()
	m.verifier = &peerapi.Verifier{
		Panics:  m.out.Metrics.Guard,
		HTTP:    m.peers.PeriodicRoundTripper(), // Most callbacks are for the periodic requests for digests.
		Members: m.r.machine.Members, Clock: m.out.Clock, Logger: m.out.Logger,
	}
	m.fetchRecordsFrom(m.peers)
	m.Server = server.New(server.Config{
		Peers:            m.peers,
		LaxReconfig:      !m.cfg.Cluster.StrictReconfig,
		DowngradeCheck:   m.cfg.Cluster.DowngradeCheck,
		Retention:        autocompact.Policy{Period: m.cfg.Compaction.Period, Revisions: m.cfg.Compaction.Revisions},
		MemberID:         m.r.memberID,
		ClusterID:        m.r.clusterID,
		Name:             m.cfg.Name,
		ClientURLs:       m.cfg.Advertise.Client.Strings(),
		Origin:           m.r.origin,
		NewGenerationID:  newGenerationID,
		Machine:          m.r.machine,
		Log:              m.r.log,
		WAL:              m.r.wal,
		Hub:              m.hub,
		FS:               m.out.FS,
		Keys:             m.r.ring.Keys(),
		SnapDir:          m.r.snapDir,
		Applied:          m.r.applied,
		AppliedTerm:      m.r.appliedTerm,
		Checkpoints:      m.r.checkpoints,
		Sections:         m.r.sections,
		Clock:            m.out.Clock,
		Logger:           m.out.Logger,
		Metrics:          m.out.Metrics.ServerHooks(),
		ClusterMetrics:   m.out.Metrics.ServerHooks(),
		Version:          config.Version,
		StorageVersion:   storageVersion(),
		ElectionTimeout:  m.cfg.Raft.ElectionTimeout(),
		QuotaBytes:       quota,
		MaxRequestBytes:  int(m.cfg.Limits.MaxRequestBytes),
		BatchBytes:       cmp.Or(m.out.Sizes.BatchBytes, int(m.plan.applyBatch)),
		PriorityRequests: m.cfg.Gates.Enabled(config.GatePriorityRequest),
		LeaseCheckpoints: m.cfg.Gates.Enabled(config.GateLeaseCheckpoint),
		SlowApply:        m.cfg.Warn.Apply,
		HideKeys:         !m.cfg.LogKeys,
		Guard:            m.out.Metrics.Guard,
		Tokens:           m.tokens,
		ClientCertAuth:   m.cfg.ClientTLS.ClientCertAuth,
		Checks: hashcheck.Intervals{
			Interval: m.cfg.Checks.Corrupt, CompactionInterval: compactHashCheck(m.cfg), DigestInterval: m.cfg.Scrub.Digests,
		},
		Compaction: compactor.Pace{Batch: m.cfg.Storage.CompactionBatchLimit, Pause: m.cfg.Storage.CompactionSleep},
		Checkpointing: checkpointer.Policy{
			Entries:        m.cfg.Raft.SnapshotCount,
			Bytes:          cmp.Or(m.out.Sizes.CheckpointBytes, checkpointBytes),
			IndexRecords:   cmp.Or(m.out.Sizes.IndexRecords, indexRecords),
			IndexBytes:     cmp.Or(m.out.Sizes.IndexBytes, indexBytes),
			CatchUpEntries: m.cfg.Raft.SnapshotCatchUpEntries,
		},
		Logins: authsvc.Options{
			Recovered: m.r.logged(), RecoveredTerm: m.r.loggedTerm(),
			BcryptCost: m.bcryptCost(), OpenPeerURLs: m.cfg.OpenPeerURLs(),
		},
		Receive: transfer.Options{
			Keys: m.r.ring.Keys(), Repair: recordSource(m.records),
			NoSync:       m.cfg.Storage.UnsafeNoFsync,
			SegmentBytes: m.out.Sizes.RevlogSegmentBytes, TailBytes: m.out.Sizes.RevlogTailBytes,
		},
		HashBytes: hashedBytes(m.cfg),
		RunBytes:  int(m.plan.sortRun),
		Admission: admission.Config{Fair: m.cfg.Admission.Fair, MaxQueueTime: m.cfg.Admission.MaxQueueTime,
			Processors: runtime.GOMAXPROCS(0), HideKeys: !m.cfg.LogKeys, Writes: m.out.Sizes.WindowWrites,
			WindowBytes: m.plan.writeWindow, OnContention: m.out.OnContention},
	})
	m.replica, err = m.newReplica()
	if err != nil {
		return err
	}
	m.Server.Bind(m.replica)
	m.surveys = m.newSurveys()
	m.Server.Health.AddCheck(m.resizeBudget)
	m.reporter = newReporter(m)
	m.r.replay.Entries = nil // they would otherwise stay in memory for as long as the member runs
	return nil
}

// hashedBytes returns the limit on the data that a compaction hashes, or 0 (no limit) if the operator has
// enabled the comparison of these hashes.
func hashedBytes(cfg *config.Config) int64 {
	if cfg.Gates.Enabled(config.GateCompactHashCheck) {
		return 0
	}
	return maxHashedBytes
}

// compactHashCheck returns the interval at which compaction hashes are compared, or 0 if the check is disabled.
func compactHashCheck(cfg *config.Config) time.Duration {
	if !cfg.Gates.Enabled(config.GateCompactHashCheck) {
		return 0
	}
	return cfg.Checks.CompactHash
}

const (
	// checkpointBytes is how much raft log triggers a checkpoint. Replaying that much takes about 0.3 s for small
	// puts. It is well below the size of a revision log segment, because a restart on a full disk can write only
	// to the active segment and the spare.
	checkpointBytes = 16 << 20
	// indexRecords is the number of records at which an index file starts to pay off. Without an index file, this
	// many records add about 20 ms to startup.
	indexRecords = 50_000
	// indexBytes is how much raft log triggers a new index file. That much log holds up to 40,000 small puts, and
	// merging them also adds about 20 ms to startup.
	indexBytes = 4 << 20
)

// storageVersion returns the storage version, which is the release's version with patch level 0.
func storageVersion() string {
	return config.Version[:strings.LastIndexByte(config.Version, '.')] + ".0"
}

func (m *Member) newReplica() (*replica.Replica, error) {
	c := replica.Config{
		ID:        m.r.memberID,
		Log:       timedLog{m.r.wal, m.traffic},
		Machine:   m.Server.Applier,
		Snapshots: m.Server.Applier,
		Spool:     m.newSpool(),
		Transport: m.peers,
		Connected: m.peers.connected,
		Advanced:  m.Server.Applier.Advanced,
		Clock:     m.out.Clock,
		Logger:    m.out.Logger,
		Hooks: replica.Hooks{
			HeartbeatLate:    m.out.Metrics.ServerHooks().HeartbeatLate,
			ConditionChanged: m.Server.Applier.ConditionChanged,
			Dropped:          m.countDropped,
			Spooled:          m.out.Metrics.Server.ForwardedSpooled.Inc,
		},
		Tick:           m.cfg.Raft.Heartbeat(),
		ElectionTicks:  m.cfg.Raft.ElectionTicks(),
		HeartbeatTicks: 1,
		PreVote:        m.cfg.Raft.PreVote,
		Applied:        m.r.applied,
		CatchUpEntries: m.cfg.Raft.SnapshotCatchUpEntries,
		ReachedBy:      m.peers.ReachedBy,

		MaxPendingBytes:  int(m.plan.pending),
		MaxBacklogBytes:  m.plan.backlog,
		CacheBytes:       int(m.plan.entryCache),
		MaxBatchBytes:    int(m.plan.applyBatch),
		MaxInflightBytes: uint64(m.plan.inflight),
		MaxReceivedBytes: int(m.plan.received),
		MaxUnstoredBytes: m.plan.unstored,
	}
	if f := m.out.flight; f != nil {
		c.CheckRemoval = f.pilot.CheckRemoval
	}
	if wrap := m.out.WrapTransport; wrap != nil {
		c.Transport = wrap(c.Transport)
	}
	switch {
	case m.r.isNew && m.r.plan.Joining:
		return replica.New(c)
	case m.r.isNew:
		first, err := firstPeers(m.r.plan)
		if err != nil {
			return nil, err
		}
		c.Bootstrap = first
		return replica.New(c)
	}
	c.HardState, c.ConfState = m.r.replay.HardState, m.r.machine.Members.ConfState()
	c.Entries, c.Last = m.r.replay.Entries, m.r.applied
	// Raft needs the term of the entry before the first one. Unless the log is complete, we start after the last
	// applied entry. After a restore the log does begin at entry 1, but it lacks the restored keys, so we report a
	// later first index to make raft send new members a snapshot.
	c.First, c.FirstTerm = m.r.applied+1, m.r.appliedTerm
	switch first := m.r.wal.FirstIndex(); {
	case first <= 1 && m.r.applied > 0 && m.r.firstRevision == 1:
		c.First, c.FirstTerm = 1, 0
	case first < m.r.applied:
		t, err := m.r.wal.Term(first)
		if err != nil {
			return nil, err
		}
		c.First, c.FirstTerm = first+1, t
	}
	if n := len(c.Entries); n > 0 {
		c.Last = base.Index(c.Entries[n-1].GetIndex())
	}
	return replica.New(withCommit(c))
}

// withCommit raises the stored commit index to the applied index, because the commit index is persisted lazily.
func withCommit(c replica.Config) replica.Config {
	hs := c.HardState
	if hs == nil {
		hs = &raftpb.HardState{}
	}
	if base.Index(hs.GetCommit()) < c.Applied {
		hs = &raftpb.HardState{
			Term:   proto.Uint64(hs.GetTerm()),
			Vote:   proto.Uint64(hs.GetVote()),
			Commit: proto.Uint64(uint64(c.Applied)),
		}
	}
	c.HardState = hs
	return c
}

// Stop backs up the last changes, takes a last checkpoint and stops the member. Close the listeners first.
func (m *Member) Stop() error {
	m.Backups.Flush()
	close(m.stopping)
	m.hub.Close()
	m.Server.Stop()
	m.peers.Stop()
	m.peers.CloseRenewals()
	m.background.Wait()
	m.r.log = m.Server.Log() // a replaced log is closed by its last reader
	return m.r.close()
}

// PeerHandler returns the handler for the peer URLs.
func (m *Member) PeerHandler() http.Handler {
	h := m.withExtensions(peerapi.NewHandler(m.Server.Local(), m.peers.Handler(), m.out.Logger))
	if f := m.out.flight; f != nil {
		h = route(autopilot.PeerPath, f.pilot.PeerHandler(), h)
	}
	if m.r.firstRevision == 0 {
		return h
	}
	first := strconv.FormatInt(m.r.firstRevision, 10)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(peerapi.HeaderFirstRevision, first)
		h.ServeHTTP(w, r)
	})
}

// ID returns the member's ID.
func (m *Member) ID() base.MemberID { return m.r.memberID }

// Hub returns the watch hub.
func (m *Member) Hub() *watch.Hub { return m.hub }

// DataDir returns the data directory.
func (m *Member) DataDir() string { return path.Dir(m.r.memberDir) }
