package autopilot

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/repair"
)

const (
	// roundPause is the time between two surveys. While a member is joining, quickPause is used instead.
	roundPause = time.Second
	quickPause = 250 * time.Millisecond
	// retryPause is how long a peer waits before it repeats a failed recovery or repair.
	retryPause = time.Minute
	// A reason for waiting is logged once it has lasted for logDelay, and again after every logReminder.
	logDelay    = 3 * time.Second
	logReminder = 5 * time.Minute
)

// Pilot manages one peer. Its exported methods may be called from any goroutine.
type Pilot struct {
	cfg     Config
	token   string
	disk    disk
	life    *lifecycle.Group
	backups *backupWatcher // nil without a repository
	orders  chan submission
	// uploading holds a token while a snapshot is received.
	uploading chan struct{}
	throttle  *control.Throttle
	closed    atomic.Bool // the member's cluster has not opened yet
	vetted    atomic.Bool // a survey since the member started has shown no reason to stop it

	// These fields belong to the goroutine that calls Run. There is a member, or a halt, or the disk is empty.
	member    Member
	startedAt string // the Start.Address of the member
	halt      *Halt
	stopIdle  func() // nil unless the host is idle

	record, saved record // as it should be, and as it is on disk
	writable      bool   // the data directory has passed the probe

	unread  []string // a changed list that has been read only once
	listErr error

	timers  timers
	horizon horizon
	detours map[base.MemberID]bool // members that are dialed at another URL than their registered one
	order   *order
	hurry   bool // the next round follows after quickPause

	// These steps are costly, so they are not repeated before the given time.
	retryAt    time.Time // an automatic order that has failed
	leaveAt    time.Time // setting the files aside, if that has failed
	restartAt  time.Time // restarting a damaged member
	examineAt  time.Time // reading this survivor's data
	examineErr error

	logged   string // the state and reason that were logged last
	loggedAt time.Time

	mu struct {
		sync.Mutex
		status  status
		member  Member
		list    []string
		others  []string // members' URLs that are not listed
		actions map[Action]int64
		// reconnectAt is when the connections to the peers are next closed.
		reconnectAt time.Time
		// seeker is the status.Seeker that was last heard from, at soughtAt.
		seeker   string
		soughtAt time.Time
	}
}

// New returns a Pilot. It starts no goroutines.
func New(cfg Config) *Pilot {
	if cfg.Policy.BootstrapUntil.Sub(cfg.Clock.Now()) > maxPermit {
		cfg.Policy.permitVoid = true
		cfg.Logger.Warn("autopilot: --bootstrap-until is more than 7 days ahead, so this process ignores it; " +
			"correct it, or a process that starts in the last 7 days before that time will use it")
	}
	p := &Pilot{
		cfg:       cfg,
		token:     fmt.Sprintf("%.16x", sha256.Sum256([]byte("keelson peers "+cfg.Token))),
		disk:      disk{cfg.FS, cfg.Dirs},
		life:      lifecycle.New(cfg.Clock),
		orders:    make(chan submission),
		uploading: make(chan struct{}, 1),
	}
	p.throttle = control.NewThrottle(p.life)
	if cfg.Store != nil {
		p.backups = &backupWatcher{
			repository: backup.NewRepository(cfg.Store, cfg.BackupKey), readable: cfg.BackupKey == nil || cfg.CanDecrypt,
			life: p.life, now: cfg.Clock.Now, wanted: make(chan struct{}, 1),
		}
	}
	p.mu.actions = map[Action]int64{}
	p.mu.status = status{
		Run: base.MemberID(cfg.NewID()), Token: p.token, Name: cfg.Name, URLs: cfg.PeerURLs,
		State: control.Waiting, Reason: "this peer is starting", Backups: p.backups.unknown(),
	}
	return p
}

// Run manages the peer until ctx ends, and then stops the member. It returns an error only if the member fails in a
// way that ends the process, as it would without autopilot.
func (p *Pilot) Run(ctx context.Context) error {
	defer p.life.Stop()
	defer p.dropOrder(nil)
	defer p.leaveIdle()
	defer p.stopMember()
	if p.backups != nil {
		p.life.Go("backup watcher", func() { p.backups.run(p.cfg.Guard) })
	}
	if err := p.cfg.FS.RemoveAll(p.disk.uploadFile()); err != nil {
		p.cfg.Logger.Warn("autopilot: cannot remove an incomplete upload", zap.Error(err))
	}
	for {
		err := p.round(ctx)
		if err == nil {
			err = p.pause(ctx)
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// round surveys the peers and takes at most one step.
func (p *Pilot) round(ctx context.Context) error {
	p.hurry = false
	p.readList()
	var diskErr error
	if p.member == nil {
		diskErr = p.inspect()
	}
	if p.member == nil && diskErr == nil && p.halt == nil && !p.self().Empty {
		if err := p.startMember(ctx, nil); err != nil {
			return err
		}
	}
	if err := p.enterIdle(ctx); err != nil {
		return err
	}
	s := p.ask(ctx)
	p.timers.begin(p.cfg.Clock.Now())
	if p.stopIfDue(s) {
		p.hurry = true
		return p.enterIdle(ctx)
	}
	if p.locate(s) {
		p.hurry = true
		return nil
	}
	if diskErr != nil {
		p.report(control.Waiting, "the data directory cannot be used: "+diskErr.Error())
		return nil
	}
	return p.steer(ctx, s)
}

// pause waits for the next round, and handles what happens meanwhile.
func (p *Pilot) pause(ctx context.Context) error {
	pause := roundPause
	if p.hurry {
		pause = quickPause
	}
	t := p.life.Timer(pause)
	defer p.life.Release(t)
	var ended <-chan error
	if p.member != nil {
		ended = p.member.Ended()
	}
	select {
	case <-t.C():
	case <-ctx.Done():
	case sub := <-p.orders:
		sub.result <- p.accept(sub.order)
	case err := <-ended:
		p.stopMember()
		now := p.cfg.Clock.Now()
		if halt, _ := errors.AsType[*Halt](err); halt.is(Damaged) && !now.Before(p.restartAt) {
			p.cfg.Logger.Warn("autopilot: restarting the member, so that it repairs its files", zap.Error(err))
			p.restartAt = now.Add(retryPause)
			return nil
		}
		return p.halted(err)
	}
	return nil
}

// halted records why the member has stopped or did not start. It returns the error if that must end the process.
func (p *Pilot) halted(err error) error {
	halt, ok := errors.AsType[*Halt](err)
	switch {
	case errors.Is(err, repair.ErrRestart):
		return nil
	case !ok:
		return err
	}
	p.useHalt(halt)
	return nil
}

// useHalt records why the member does not run.
func (p *Pilot) useHalt(halt *Halt) {
	p.halt = halt
	p.cfg.Logger.Warn("autopilot: the member cannot run with its files", zap.Error(halt))
	id := p.self().Identity
	if id.Member == 0 {
		id = p.disk.identity()
		id.Former, id.Ancestors = p.record.Former, p.record.Ancestors
	}
	p.publish(func(st *status) { st.Identity, st.Replaced = id, halt.is(replaced) })
}

// stopIfDue stops a member that must not run, and reports whether it did. Clients are let in only after this check, so
// a member that should not have started serves nobody, provided that the peer which shows it responds.
func (p *Pilot) stopIfDue(s *survey) bool {
	if p.member == nil {
		return false
	}
	halt := s.reasonToStop()
	if halt == nil {
		if !slices.ContainsFunc(s.statuses(s.isTwin), func(twin *status) bool { return !s.outranks(s.self, twin) }) {
			p.vetted.Store(true)
		}
		return false
	}
	p.stopMember()
	if halt.is(replaced) {
		p.record.Replaced = halt.Error()
		p.saveRecord()
	}
	p.useHalt(halt)
	p.report(control.Waiting, p.whyHalted(s))
	return true
}

// readList adopts a changed list once it has been read twice, because the file may be half written. If the list cannot
// be read, the previous one is still used to find the peers, but it is not published and so justifies no change.
func (p *Pilot) readList() {
	list, err := p.cfg.List()
	p.listErr = err
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err != nil:
		p.unread, p.mu.status.List = nil, nil
		return
	case slices.Equal(list, p.mu.list):
		p.unread = nil
	case p.mu.list != nil && !slices.Equal(list, p.unread):
		p.unread = list
	default:
		p.mu.list, p.unread = list, nil
		p.cfg.Logger.Info("autopilot: using a list of peers", zap.Strings("peers", list))
	}
	p.mu.status.List = p.mu.list
}

// inspect finds out whether the disk is empty. An operator may restore or remove files at any time, so it runs in
// every round in which there is no member.
func (p *Pilot) inspect() error {
	err := p.disk.resume(p.cfg.Clock.Now())
	empty := false
	if err == nil {
		empty, err = p.disk.isEmpty()
	}
	if err == nil && !empty && p.halt == nil {
		err = p.loadRecord()
	}
	if empty {
		p.halt = nil
	}
	kept, misconfigured := p.disk.kept(), ""
	if empty {
		misconfigured = p.checkSetup()
	}
	p.publish(func(st *status) {
		if empty && !st.Empty {
			st.Run, st.Info, st.Report, st.Replaced = base.MemberID(p.cfg.NewID()), Info{}, nil, false
		}
		if !empty {
			st.Wants = 0
		}
		st.Empty, st.Kept, st.Misconfigured = empty, kept, misconfigured
	})
	return err
}

// checkSetup returns why this empty peer could not serve as a member, or "" if it could. A new cluster would otherwise
// be created, and never open.
func (p *Pilot) checkSetup() string {
	if !p.writable {
		// A full disk is no mistake in the setup, and the other peers can begin while space is being freed.
		if err := p.disk.probe(); err != nil && !errors.Is(err, vfs.ErrNoSpace) {
			return "the data directory is not writable: " + err.Error()
		}
		p.writable = true
	}
	if p.cfg.CheckUsers == nil {
		return ""
	}
	if err := p.cfg.CheckUsers(); err != nil {
		return "--auth-file cannot be used: " + err.Error()
	}
	return ""
}

// loadRecord reads the record of a member that is about to start.
func (p *Pilot) loadRecord() error {
	if err := p.disk.checkRaftLog(); err != nil {
		return err
	}
	rec, err := p.disk.load()
	if err != nil {
		return err
	}
	p.saved = rec
	p.useRecord(rec)
	if rec.Replaced != "" {
		p.useHalt(&Halt{Kind: replaced, Err: errors.New(rec.Replaced)})
	}
	return nil
}

func (p *Pilot) useRecord(rec record) {
	p.record = rec
	p.closed.Store(rec.Closed)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.status.Address == "" && slices.Contains(p.mu.list, rec.Address) {
		p.mu.status.Address = rec.Address
	}
	p.mu.status.Former, p.mu.status.Ancestors = rec.Former, rec.Ancestors
}

// saveRecord stores the changes to the record of a running member. None of them is needed for safety, so a failure
// just leaves them for the next round.
func (p *Pilot) saveRecord() {
	if reflect.DeepEqual(p.record, p.saved) {
		return
	}
	if err := p.disk.save(p.cfg.Dirs.Member, p.record); err == nil {
		p.saved = p.record
	}
}

// startMember starts the member. The plan is nil if the member has data.
func (p *Pilot) startMember(ctx context.Context, plan *bootstrap.Plan) error {
	p.publish(func(st *status) {
		st.Empty, st.Wants, st.Replaced, st.Misconfigured = false, 0, false, ""
		if plan == nil && !st.Founding {
			st.State, st.Reason = control.Waiting, "this member is starting, or is asking the leader to repair its files"
		}
		st.Info = Info{Identity: Identity{Former: p.record.Former, Ancestors: p.record.Ancestors}}
	})
	p.vetted.Store(false)
	p.leaveIdle()
	p.startedAt, p.detours = p.self().Address, map[base.MemberID]bool{}
	m, err := p.cfg.Host.Start(ctx, Start{Address: p.startedAt, Plan: plan})
	if err != nil {
		return p.halted(err)
	}
	p.member = m
	p.mu.Lock()
	p.mu.member = m
	p.mu.Unlock()
	return nil
}

func (p *Pilot) stopMember() {
	if p.member == nil {
		return
	}
	p.member.Stop()
	info := p.self().Info
	info.Leader, info.Ready, info.Admits, info.Replaying = 0, false, false, false
	p.member = nil
	p.mu.Lock()
	p.mu.member, p.mu.status.Info, p.mu.status.State = nil, info, control.Waiting
	p.mu.Unlock()
}

// enterIdle makes sure that the ports are served.
func (p *Pilot) enterIdle(ctx context.Context) (err error) {
	if p.member == nil && p.stopIdle == nil {
		p.stopIdle, err = p.cfg.Host.Idle(ctx)
	}
	return err
}

func (p *Pilot) leaveIdle() {
	if p.stopIdle != nil {
		p.stopIdle()
		p.stopIdle = nil
	}
}

// publish changes the status. The function must replace slices instead of changing their elements.
func (p *Pilot) publish(change func(*status)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.mu.status)
}

// self returns this peer's current status.
func (p *Pilot) self() *status {
	st, _ := p.selfAndMember()
	return st
}

// selfAndMember also returns the member, which is nil if it is not running.
func (p *Pilot) selfAndMember() (*status, Member) {
	p.mu.Lock()
	st, m := p.mu.status, p.mu.member
	st.Closed = p.closed.Load()
	if p.cfg.Clock.Now().Sub(p.mu.soughtAt) < settleTime {
		st.Seeker = p.mu.seeker
	}
	p.mu.Unlock()
	if m != nil {
		former, ancestors := st.Former, st.Ancestors
		st.Info, st.Running = m.Info(), true
		st.Former, st.Ancestors = max(st.Former, former), ancestors
	}
	if len(st.URLs) == 0 && st.Address != "" {
		st.URLs = []string{st.Address}
	}
	return &st, m
}

// report publishes what the peer is doing, and logs it if it lasts.
func (p *Pilot) report(state control.State, reason string) {
	if p.listErr != nil {
		reason = "--peers cannot be used, so the membership stays as it is: " + p.listErr.Error()
	}
	reason = strings.Join(strings.Fields(reason), " ") // Some errors have several lines.
	p.publish(func(st *status) { st.State, st.Reason = state, reason })
	text, now := string(state), p.cfg.Clock.Now()
	if reason != "" {
		text += ": " + reason
	}
	lasted := p.timers.held("report", text)
	switch {
	case text == p.logged && (reason == "" || now.Sub(p.loggedAt) < logReminder):
		return
	case reason != "" && lasted < logDelay:
		return
	case state == control.Waiting && lasted >= logReminder:
		p.cfg.Logger.Warn("autopilot: " + text)
	default:
		p.cfg.Logger.Info("autopilot: " + text)
	}
	p.logged, p.loggedAt = text, now
}

// count counts an action for the metrics.
func (p *Pilot) count(a Action) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.actions[a]++
}

// IsOpen reports whether the member's cluster may serve clients and make backups. It never blocks.
func (p *Pilot) IsOpen() bool { return p.vetted.Load() && !p.closed.Load() }

// Waiting returns why the peer cannot serve clients, as in "waiting: all 3 peers are empty", or "" if it can.
func (p *Pilot) Waiting() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.status.State == control.Serving {
		return ""
	}
	return fmt.Sprintf("%s: %s", p.mu.status.State, p.mu.status.Reason)
}

// Note returns the problem that a serving peer knows of, or "" if there is none.
func (p *Pilot) Note() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.status.State != control.Serving {
		return ""
	}
	return p.mu.status.Reason
}

// CheckRemoval returns an error if the removal of a voter would leave too few of them. The cluster could then commit
// without a majority of the peers, next to a cluster that the other peers have recovered. CheckRemoval is called with
// the raft lock held, so the pilot must never call its member while it holds p.mu.
func (p *Pilot) CheckRemoval(remainingVoters int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if size := len(p.mu.list); remainingVoters < size-1 {
		return errs.New(errs.FailedPrecondition, fmt.Sprintf("etcdserver: --peers lists %d members, so at least %d voters "+
			"must remain; to shrink the cluster, change the list", size, size-1))
	}
	return nil
}

// Others returns the listed URLs of the other peers.
func (p *Pilot) Others() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.mu.list), func(url string) bool { return url == p.mu.status.Address })
}

// Figures are the values of the metrics.
type Figures struct {
	State        control.State
	Actions      map[Action]int64
	Tolerance    int // as the leader has last reported it
	MayBootstrap bool
}

// Figures returns the current values of the metrics.
func (p *Pilot) Figures() Figures {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Figures{
		State: p.mu.status.State, Actions: maps.Clone(p.mu.actions), Tolerance: p.mu.status.Tolerance,
		MayBootstrap: p.cfg.Policy.mayBootstrap(p.cfg.Clock.Now()),
	}
}
