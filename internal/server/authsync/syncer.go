package authsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/config/authfile"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/auth"
	"keelson/internal/state/membership"
)

const (
	// readInterval is the time between two readings of the file, and between two rounds.
	readInterval = time.Second
	// startupInterval is the time between two rounds while the member has not settled and clients are waiting.
	startupInterval = 100 * time.Millisecond
	// settleLimit is how long a starting member waits while the store gets no closer to the file. After that it
	// serves clients with the stored users, provided that authentication is on.
	settleLimit = 10 * time.Second
)

// Config configures a Syncer.
type Config struct {
	Path    string // of the file
	FS      vfs.FS
	ID      base.MemberID
	Store   *auth.Store
	Members *membership.Store
	Users   Users
	Peers   Peers
	// Ready is closed when the member has joined its cluster.
	Ready <-chan struct{}
	// Linearize waits until everything that is committed now is applied here.
	Linearize func(context.Context) error
	// CanPropose reports whether the member has a leader and working storage. It never blocks.
	CanPropose func() bool
	// CheckRoot rejects every client except root.
	CheckRoot func(context.Context) error
	// Exit stops the member, because it has started with an unusable file while authentication is off.
	Exit   func(error)
	Clock  clock.Clock
	Life   *lifecycle.Group
	Logger *zap.Logger
	Guard  *lifecycle.Guard // may be nil
}

// Users executes Auth requests.
type Users interface {
	AuthRequest(ctx context.Context, kind wire.Kind, r proto.Message) (*pb.ResponseHeader, *state.AuthResult, error)
}

// Syncer applies one member's file.
type Syncer struct {
	cfg        Config
	published  atomic.Pointer[snapshot]
	hasSettled atomic.Bool   // for the path of every request
	settled    chan struct{} // closed together with setting hasSettled

	// The remaining fields belong to Run.
	file      *authfile.File // the last valid reading; nil if there has been none
	readErr   error          // why the latest reading is invalid, or nil
	digest    string         // of the latest reading; empty if it is invalid
	readAt    time.Time
	stable    bool // the last two readings were equal
	pending   bool // see the package comment
	remaining int  // the number of steps in the latest plan
	wasUsable bool // the file has been usable at some time since startup
	exited    bool
	passwords map[string]checkedPassword // by user; has only users of the file
}

// checkedPassword is the result of a bcrypt comparison, which is too slow to repeat every second.
type checkedPassword struct {
	hash, password string
	matches        bool
}

// New reads the file for the first time and returns a Syncer. It starts no goroutines.
func New(cfg Config) *Syncer {
	s := &Syncer{cfg: cfg, settled: make(chan struct{}), pending: true, passwords: map[string]checkedPassword{}}
	s.remaining = math.MaxInt - 1 // unknown, so the first plan counts as progress
	s.published.Store(&snapshot{})
	s.read()
	s.publish(s.joining())
	return s
}

// Run applies the file until the member stops.
func (s *Syncer) Run() {
	fewest := math.MaxInt    // the fewest differences so far
	var progressed time.Time // when that number was reached
	for s.pause() {
		s.cfg.Guard.Run("auth file", s.round)
		if s.exited {
			return
		}
		if s.hasSettled.Load() || !s.isReady() {
			continue
		}
		now := s.cfg.Clock.Now()
		if s.remaining < fewest {
			fewest, progressed = s.remaining, now
		}
		if !s.published.Load().passing || now.Sub(progressed) >= settleLimit {
			s.hasSettled.Store(true)
			close(s.settled)
		}
	}
}

// pause waits until the next round is due. It returns false if the member stops first.
func (s *Syncer) pause() bool {
	interval := readInterval
	if !s.hasSettled.Load() {
		interval = startupInterval
	}
	return s.cfg.Life.Sleep(s.cfg.Life.Context(), interval)
}

func (s *Syncer) isReady() bool {
	select {
	case <-s.cfg.Ready:
		return true
	default:
		return false
	}
}

// round reads the file if that is due, and does what the file and the store require.
func (s *Syncer) round() {
	if s.hasSettled.Load() || s.cfg.Clock.Now().Sub(s.readAt) >= readInterval {
		s.read()
	}
	if !s.isReady() {
		s.publish(s.joining())
		return
	}
	result := s.reconcile(caller.AsRoot(s.cfg.Life.Context()))
	if !s.cfg.Life.Stopping() { // otherwise the result only says that its requests were canceled
		s.publish(result)
	}
}

// read reads the file and its password files.
func (s *Syncer) read() {
	f, err := authfile.Load(s.cfg.FS, s.cfg.Path)
	previousErr := s.readErr
	s.readErr, s.readAt = err, s.cfg.Clock.Now()
	if err != nil {
		s.digest = ""
		s.stable = previousErr != nil && previousErr.Error() == err.Error()
		return
	}
	changed := !f.Equal(s.file)
	s.stable = previousErr == nil && !changed
	if s.stable {
		return
	}
	s.file, s.digest = f, f.Digest()
	s.pending = s.pending || changed
	maps.DeleteFunc(s.passwords, func(name string, _ checkedPassword) bool {
		return !slices.ContainsFunc(f.Users, func(u authfile.User) bool { return u.Name == name })
	})
}

// joining returns the status of a member that does not know the cluster's users yet.
func (s *Syncer) joining() status {
	st := status{summary: "the member has not caught up with its cluster yet", passing: true, level: zap.InfoLevel}
	if s.readErr != nil {
		st.summary += ", and its file is invalid"
		st.detail, st.level = s.readErr.Error(), zap.ErrorLevel
	}
	return st
}

// reconcile compares the store with the latest reading, and applies the difference if this member may do so.
func (s *Syncer) reconcile(ctx context.Context) status {
	if !s.cfg.Store.View().Enabled() {
		s.pending = true
	}
	if s.pending {
		// A member that is behind could take an old store for a match, or conclude that authentication is off.
		if err := s.cfg.Linearize(ctx); err != nil {
			return s.joining()
		}
	}
	view := s.cfg.Store.View()
	if s.readErr != nil {
		return s.unusable(s.readErr, view)
	}
	steps, err := plan(s.file, view, s.matches)
	if err != nil {
		return s.unusable(err, view)
	}
	s.wasUsable, s.remaining = true, len(steps)
	switch {
	case len(steps) == 0:
		s.pending = false
		return status{inForce: true, revision: view.Revision()}
	case !s.stable:
		return status{summary: "the file is new, and is applied once it stops changing", passing: true}
	}
	if obstacle, ok := s.obstacle(s.survey(ctx), view); ok {
		if obstacle.detail == "" {
			obstacle.detail = "the first difference is to " + steps[0].text
		}
		return obstacle
	}
	// The request of another member may be what made this one act. Take it over, so that the work is finished even if
	// that member stops.
	s.pending = true
	if err := s.apply(ctx, steps, view.Revision()); err != nil {
		return status{summary: "applying the file failed and will be retried", detail: err.Error(), passing: true,
			level: zap.WarnLevel}
	}
	return status{summary: "the file has been applied, and is being verified", passing: true}
}

// unusable returns the status for a file that cannot be applied. It stops a member that has never had a usable file
// while authentication is off, because that member has no way to serve clients.
func (s *Syncer) unusable(err error, view *auth.View) status {
	if s.stable && !s.wasUsable && !view.Enabled() {
		s.exited = true
		s.cfg.Exit(&errs.Advice{
			Err:  fmt.Errorf("authentication is off, and --auth-file cannot be applied: %w", err),
			Next: "correct the file and start the member again",
		})
	}
	return status{summary: "the file is invalid, so the stored users and roles stay", detail: err.Error(),
		passing: !s.stable, level: zap.ErrorLevel}
}

// obstacle returns why this member must not apply its file now, if there is a reason.
func (s *Syncer) obstacle(peers survey, view *auth.View) (_ status, ok bool) {
	st, actor := status{level: zap.WarnLevel}, peers.actor
	switch {
	case peers.dissenter != nil:
		st.summary = fmt.Sprintf("member %s has a different or invalid file", nameOf(*peers.dissenter))
	case peers.silent != nil:
		st.summary = fmt.Sprintf("member %s does not say which file it has", nameOf(*peers.silent))
		st.detail, st.passing = peers.silence.Error(), true
	case !peers.pending:
		st.summary = "users or roles were changed; that lasts until a member starts or the file changes"
	case actor.member.ID == s.cfg.ID:
		return status{}, false
	case actor.InForceAt == view.Revision():
		// The digests are equal and the store matches the actor's file, so only passwords can differ.
		st.summary = fmt.Sprintf("member %s applies the file, and has different passwords", nameOf(actor.member))
	default:
		st.summary = fmt.Sprintf("waiting for member %s to apply the file", nameOf(actor.member))
		st.passing, st.level = true, zap.InfoLevel
	}
	return st, true
}

var errChangedMeanwhile = errors.New("somebody else changed users or roles at the same time")

// apply proposes the steps of a plan for the store at the given revision. It gives up when somebody else changes the
// store, because the remaining steps may then be wrong. That also separates two members that both believe they act.
func (s *Syncer) apply(ctx context.Context, steps []step, revision uint64) error {
	for _, st := range steps {
		if err := ctx.Err(); err != nil {
			return err
		}
		if s.cfg.Store.View().Revision() != revision {
			return errChangedMeanwhile
		}
		if _, _, err := s.cfg.Users.AuthRequest(ctx, st.kind, st.request); err != nil {
			return fmt.Errorf("%s: %w", st.text, err)
		}
		s.cfg.Logger.Info("applied a change from the auth file", zap.String("change", st.text))
		revision++ // every step but the last one, AuthEnable, changes the revision
	}
	return nil
}

// matches implements matchFunc. Comparing instead of hashing again keeps the store's revision unchanged, and with it
// all tokens valid.
func (s *Syncer) matches(user, hash, password string) bool {
	checked, ok := s.passwords[user]
	if ok && checked.hash == hash && checked.password == password {
		return checked.matches
	}
	if s.cfg.Life.Stopping() {
		return true // do not delay the shutdown; the result of this round is discarded
	}
	checked = checkedPassword{hash: hash, password: password, matches: auth.PasswordMatches(hash, password)}
	s.passwords[user] = checked
	return checked.matches
}
