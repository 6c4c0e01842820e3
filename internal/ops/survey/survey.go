package survey

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state/membership"
)

const (
	// connectedTimeout limits the wait for a member with which raft messages are being exchanged. A member without such
	// a connection is probably down, so it gets only disconnectedTimeout.
	connectedTimeout    = 2 * time.Second
	disconnectedTimeout = time.Second
	// reuseTime is how long after its start a finished survey is still given to new callers, unless a member has been
	// added or removed.
	reuseTime = 500 * time.Millisecond
)

// Config is the configuration of a Surveyor. Its functions are called from any goroutine.
type Config struct {
	MemberID  base.MemberID
	ClusterID base.ClusterID
	Members   func() []membership.Member
	// Report returns this member's report. It must return when ctx is done.
	Report func(ctx context.Context) *keelsonv1.MemberReport
	// Connected reports whether raft messages can be exchanged with a member.
	Connected func(base.MemberID) bool
	// Autopilot describes the machines in --peers, and must return when ctx is done. It is nil without that flag.
	Autopilot func(ctx context.Context) *keelsonv1.AutopilotStatus
	// Peers sends requests that a peerapi.Verifier can verify.
	Peers http.RoundTripper
	Clock clock.Clock
	Life  *lifecycle.Group
	Guard *lifecycle.Guard // may be nil
}

// Surveyor makes surveys. It does nothing until it is asked. All methods may be called from any goroutine.
type Surveyor struct {
	cfg Config

	mu     sync.Mutex
	latest *round // nil before the first survey
}

// round is one survey, which may still be in progress.
type round struct {
	began   time.Time
	members []base.MemberID // when it began
	done    chan struct{}
	result  *keelsonv1.SurveyResponse // never changed once done is closed
	err     error
}

// New returns a Surveyor.
func New(cfg Config) *Surveyor { return &Surveyor{cfg: cfg} }

// Survey returns a complete survey, which the caller then owns. At most one survey is in progress at a time, however
// many clients ask. Survey fails only if ctx ends or the member stops.
func (s *Surveyor) Survey(ctx context.Context) (*keelsonv1.SurveyResponse, error) {
	r := s.join()
	if r == nil {
		return nil, errs.ErrStopped
	}
	select {
	case <-r.done:
		return proto.CloneOf(r.result), r.err
	case <-ctx.Done():
		return nil, lifecycle.WaitError(ctx)
	}
}

// join returns the survey that is in progress or recent enough, or else starts one. It returns nil if the member has
// stopped.
func (s *Surveyor) join() *round {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.cfg.Clock.Now()
	var members []base.MemberID
	for _, m := range s.cfg.Members() {
		members = append(members, m.ID)
	}
	if r := s.latest; r != nil {
		select {
		case <-r.done:
			if now.Sub(r.began) < reuseTime && slices.Equal(r.members, members) {
				return r
			}
		default:
			return r
		}
	}
	r := &round{began: now, members: members, done: make(chan struct{})}
	// The survey does not use the first caller's context, because the other callers may outlast it.
	started := s.cfg.Life.Go("survey", func() {
		defer close(r.done)
		r.err = s.cfg.Guard.Do("survey", func() error {
			result := s.collect(s.cfg.Life.Context())
			if s.cfg.Life.Stopping() {
				return errs.ErrStopped // The requests were canceled, which says nothing about the other members.
			}
			r.result = result
			return nil
		})
	})
	if !started {
		return nil
	}
	s.latest = r
	return r
}

// collect asks all members at once.
func (s *Surveyor) collect(ctx context.Context) *keelsonv1.SurveyResponse {
	out := &keelsonv1.SurveyResponse{ClusterId: uint64(s.cfg.ClusterID), MemberId: uint64(s.cfg.MemberID)}
	var wg sync.WaitGroup
	start := func(timeout time.Duration, ask func(context.Context)) {
		wg.Go(func() {
			ctx, cancel := s.cfg.Life.WithTimeout(ctx, timeout)
			defer cancel()
			s.cfg.Guard.Run("survey", func() { ask(ctx) })
		})
	}
	if s.cfg.Autopilot != nil {
		start(connectedTimeout, func(ctx context.Context) { out.Autopilot = s.cfg.Autopilot(ctx) })
	}
	var own *keelsonv1.SurveyedMember
	for _, m := range s.cfg.Members() {
		entry := &keelsonv1.SurveyedMember{
			Id: uint64(m.ID), Name: validText(m.Name), Learner: m.IsLearner,
			PeerUrls: validTexts(m.PeerURLs), ClientUrls: validTexts(m.ClientURLs),
		}
		out.Members = append(out.Members, entry)
		if m.ID == s.cfg.MemberID {
			own = entry
			continue
		}
		timeout := disconnectedTimeout
		if s.cfg.Connected(m.ID) {
			timeout = connectedTimeout
		}
		start(timeout, func(ctx context.Context) {
			r := s.ask(ctx, m)
			entry.Reach, entry.Failure, entry.Etcd, entry.Report = r.reach, validText(r.failure), r.etcd, r.report
		})
	}
	wg.Wait()
	if own == nil {
		// A member that is joining has not yet applied the entry that adds it, so its membership is incomplete.
		own = &keelsonv1.SurveyedMember{Id: out.GetMemberId()}
		out.Members = append(out.Members, own)
	}
	// This report comes last, so that it does not age while the other members are awaited.
	own.Reach, own.Report = keelsonv1.SurveyedMember_RESPONDED, s.cfg.Report(ctx)
	return out
}
