package replica

import (
	"context"
	"encoding/binary"
	"fmt"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lockorder"
)

// Replica runs raft for this member. All methods may be called from any goroutine.
type Replica struct {
	Cache Cache // set by New

	// Set once.
	cfg      Config
	log      *zap.Logger
	storage  *storage
	inbox    *inbox
	logq     *queue
	applyq   *queue
	overflow *overflow
	stop     chan struct{}
	wg       sync.WaitGroup

	// Guarded by raftMu, the raft lock.
	raftMu        lockorder.Mutex[lockorder.Raft]
	rn            *raft.RawNode
	in            batch         // content of the inbox, taken by this pass
	committed     []*pb.Message // committed in this pass
	read          readResult    // the last read index of this pass
	notices       commitNotices
	held          []*Proposal   // proposals that wait for a leader or for space
	logSpace      logSpace      // what this pass may still add to the log
	space         machineSpace  // what this pass may still add to the machine
	proposing     proposing     // reusable buffers for propose
	forwarded     []*pb.Message // other members' proposals that wait for a leader or for space
	state         State
	conf          *pb.ConfState // raft's configuration
	restored      int           // number of snapshots that raft has accepted
	installing    int           // number of accepted snapshots that are not installed yet
	ticks         int           // ticks since startup
	logStalled    bool
	condition     conditionWatch // some fields are atomic
	handover      handover
	unreachedFor  int // ticks for which no voter has been able to connect to this leader
	beats         heartbeats
	absence       absence
	unheard       int // ticks since the last message of the leader
	beforeRemoval transferBeforeRemoval
	afterRemoval  transferAfterRemoval
	lastQueued    uint64 // index of the last entry queued for the log
	// queuedBytes is the total size of all entries ever queued for the log. See also appliedBytes.
	queuedBytes int64
	// backlog is the size of the entries that are not applied yet, including those that this pass has added.
	backlog   int64
	postponed postponed
	aloneFrom uint64 // commit index when the configuration last changed
	reported  uint64 // applied index at the last call of Config.Advanced

	// Used only by the goroutine that applies: the apply goroutine, or another one that has claimed applyq.
	lastApplied   applied
	quick         QuickMachine  // cfg.Machine if it implements this, else nil
	spaceReporter SpaceReporter // cfg.Machine if it implements this, else nil

	// Written by one goroutine, read by all.
	term, leader, commit, applied atomic.Uint64
	appliedTerm                   atomic.Uint64
	alone                         atomic.Int32 // VoterMode
	isLeader                      atomic.Bool
	leaderIsSilent                atomic.Bool
	// writing is the time at which the current log write began, or nil if no write is in progress.
	writing atomic.Pointer[time.Time]

	// lentWriter is the state of the log goroutine while that runs a pass, and nil otherwise. See logLoop.
	lentWriter atomic.Pointer[logWriter]

	// awaitingLogSpace is set while the log goroutine runs Log.AwaitSpace.
	awaitingLogSpace atomic.Bool

	// Incremented under the raft lock, and decremented by the log goroutine.
	unstored atomic.Int64 // size of the entries queued for the log; see entriesBytes
	storing  atomic.Int32 // batches of entries queued for the log
	viaLog   atomic.Int32 // batches that pass through the log goroutine before they are applied

	started     atomic.Bool // the loop has run its first pass
	unsubmitted atomic.Bool // something was queued after the last Submit

	appliedBytes atomic.Int64 // bytes of all entries applied since the start

	stopOnce sync.Once
	failOnce sync.Once
}

// New creates a replica from the state that was read from the log. Call Start to run it. The error is a
// *LostLogError if the log is missing committed entries.
func New(cfg Config) (_ *Replica, err error) {
	defer func() {
		if p := recover(); p != nil {
			lost, ok := p.(*LostLogError)
			if !ok {
				panic(p)
			}
			err = lost
		}
	}()
	cfg.setDefaults()
	st := newStorage(&cfg)
	r := &Replica{
		cfg: cfg, log: cfg.Logger, storage: st, inbox: newInbox(),
		logq: newQueue(), applyq: newQueue(), stop: make(chan struct{}),
	}
	r.condition.cfg = &r.cfg
	r.overflow = newOverflow(&r.cfg, r.inbox, r.stop)
	r.rn, err = raft.NewRawNode(&raft.Config{
		ID:                       uint64(cfg.ID),
		ElectionTick:             cfg.ElectionTicks,
		HeartbeatTick:            cfg.HeartbeatTicks,
		Storage:                  st,
		Applied:                  uint64(cfg.Applied),
		AsyncStorageWrites:       true,
		MaxSizePerMsg:            maxMessageBytes,
		MaxCommittedSizePerReady: uint64(cfg.MaxBatchBytes),
		MaxInflightMsgs:          maxInflightMessages,
		MaxInflightBytes:         cfg.MaxInflightBytes,
		CheckQuorum:              true,
		PreVote:                  cfg.PreVote,
		// etcd has this off: a removed leader leads until it exits. If one voter were left, raft
		// would then serve reads on the removed leader without a quorum, while the voter may
		// already accept writes. transferAfterRemoval replaces what a removed leader does in etcd.
		StepDownOnRemoval: true,
		Logger:            raftLogger{cfg.Logger.Named("raft").WithOptions(zap.AddCallerSkip(1)).Sugar()},
	})
	if err != nil {
		return nil, fmt.Errorf("start raft: %w", err)
	}
	if cfg.Bootstrap != nil {
		peers := make([]raft.Peer, len(cfg.Bootstrap))
		for i, p := range cfg.Bootstrap {
			peers[i] = raft.Peer{ID: uint64(p.ID), Context: p.Context}
		}
		if err := r.rn.Bootstrap(peers); err != nil {
			return nil, fmt.Errorf("bootstrap raft: %w", err)
		}
	}
	r.Cache = st
	r.conf, r.lastApplied = st.confState, st.applied
	r.quick, _ = cfg.Machine.(QuickMachine)
	r.spaceReporter, _ = cfg.Machine.(SpaceReporter)
	r.applied.Store(uint64(cfg.Applied))
	r.appliedTerm.Store(uint64(st.applied.term))
	r.lastQueued = uint64(st.last)
	for i, e := range cfg.Entries {
		if e.GetIndex() > uint64(cfg.Applied) { // these still need space in the machine
			r.queuedBytes = entriesBytes(cfg.Entries[i:])
			break
		}
	}
	r.cfg.Entries = nil                  // the cache keeps as many as it should
	hard := r.rn.BasicStatus().HardState // raft reports only changes of it
	r.commit.Store(hard.GetCommit())
	r.term.Store(hard.GetTerm())
	r.state.Term = base.Term(hard.GetTerm())
	return r, nil
}

// Start starts the goroutines.
func (r *Replica) Start() {
	r.spawn("loop", r.loop)
	w := logWriter{log: watchedLog{Log: r.cfg.Log, r: r}, storage: r.storage, stored: r.cfg.HardState}
	r.spawn("log", func() { r.logLoop(w) })
	r.spawn("apply", r.applyLoop)
	if r.cfg.Spool != nil {
		r.spawn("spool", r.overflow.run)
	}
}

func (r *Replica) spawn(name string, f func()) {
	r.wg.Add(1)
	go pprof.Do(context.Background(), pprof.Labels("replica", name), func(context.Context) {
		defer r.wg.Done()
		f()
	})
}

// Stop ends the goroutines and waits for them, and for callers of Process that are using the machine. Proposals that
// still wait are rejected with ErrStopped. It may be called more than once.
func (r *Replica) Stop() {
	r.halt()
	r.wg.Wait()
}

func (r *Replica) halt() {
	r.stopOnce.Do(func() {
		close(r.stop)
		r.alone.Store(int32(NotAlone))
		r.logq.close()
		r.applyq.close()
	})
}

// fail stops the replica because of a storage or machine error.
func (r *Replica) fail(err error) {
	r.failOnce.Do(func() {
		r.halt()
		r.cfg.Machine.Failed(err)
	})
}

// Propose queues a proposal. It never blocks. After an error the proposal is not queued. Without a
// leader it stays queued until Withdraw. Data belongs to the replica until the proposal is rejected,
// withdrawn, or Copied.
func (r *Replica) Propose(p *Proposal) error {
	if err := r.Queue(p); err != nil {
		return err
	}
	r.Submit()
	return nil
}

// Queue queues a proposal like Propose, but raft sees it only after Submit. One Submit is enough
// for several proposals.
func (r *Replica) Queue(p *Proposal) error {
	err := r.inbox.putProposal(p, r.cfg.MaxPendingBytes)
	r.unsubmitted.Store(true)
	return err
}

// ReadIndex requests a read index, which is a commit index no older than this call. The result is passed
// to Machine.ReadIndex. It may never arrive if there is no leader or a message is lost, so the caller
// should retry with a new id.
func (r *Replica) ReadIndex(id uint64) {
	r.inbox.putRead(id)
	r.inbox.signal()
}

// QueueReadIndex is like ReadIndex, but raft may not see the request until Submit is called.
func (r *Replica) QueueReadIndex(id uint64) {
	r.inbox.putRead(id)
	r.unsubmitted.Store(true)
}

// Do schedules f to run soon, on any goroutine, with the raft lock held. f must not block or retain rn.
// Do returns false if the replica has stopped, in which case f will not run.
func (r *Replica) Do(f func(rn *raft.RawNode)) bool {
	return r.inbox.put(func(in *batch) { in.calls = append(in.calls, f) })
}

// Nudge wakes the apply goroutine, which calls Machine.Background.
func (r *Replica) Nudge() { r.applyq.nudge() }

// Compact discards the entries below the given index, all of which must be applied. Once Compact has returned
// nil, the log may delete them. Compact needs the raft lock because raft, before it campaigns, reads any entries
// that it does not know to be applied.
func (r *Replica) Compact(first base.Index) error {
	done := make(chan error, 1)
	ok := r.Do(func(rn *raft.RawNode) {
		if applied := rn.BasicStatus().Applied; uint64(first) > applied+1 {
			done <- fmt.Errorf("cannot discard entries up to %d: only %d are applied", first-1, applied)
			return
		}
		done <- r.storage.Compact(first)
	})
	if !ok {
		return ErrStopped
	}
	select {
	case err := <-done:
		return err
	case <-r.stop:
		return ErrStopped
	}
}

// State returns the leader, term and role as this member knows them.
func (r *Replica) State() State {
	return State{Term: base.Term(r.term.Load()), Leader: base.MemberID(r.leader.Load()), IsLeader: r.isLeader.Load()}
}

// Committed returns the last index known to be committed.
func (r *Replica) Committed() base.Index { return base.Index(r.commit.Load()) }

// Applied returns the last index that the machine has applied.
func (r *Replica) Applied() base.Index { return base.Index(r.applied.Load()) }

func encodeReadID(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }

func decodeReadID(b []byte) (uint64, bool) {
	if len(b) != 8 {
		return 0, false
	}
	return binary.BigEndian.Uint64(b), true
}
