package repair

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/ops/scrub"
	"keelson/internal/server/caller"
	"keelson/internal/state/alarm"
	"keelson/internal/state/membership"
)

// Leader serves the requests under Path on the peer port. It acts only while this member is the leader.
type Leader struct {
	Running       *Running
	FirstRevision int64 // 0 if unknown
	MaxLearners   int
	Logger        *zap.Logger
	Guard         *lifecycle.Guard // may be nil
	// Verify is peerapi.Verifier.Verify.
	Verify func(*http.Request, base.MemberID) (membership.Member, error)

	busy     atomic.Bool   // one request is served at a time
	replaced scrub.Repairs // guarded by busy
}

func (l *Leader) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var req request
	c := l.Running
	switch {
	case r.Method != http.MethodPost || decode(r.Body, &req) != nil:
		http.Error(w, "not a request for a repair", http.StatusBadRequest)
	case r.Header.Get(headerCluster) != c.ClusterID.String(),
		req.FirstRevision != 0 && l.FirstRevision != 0 && req.FirstRevision != l.FirstRevision:
		http.Error(w, "the files are of another cluster", http.StatusConflict)
	case c.Leadership.Term() == 0:
		w.WriteHeader(http.StatusMisdirectedRequest)
		_ = json.NewEncoder(w).Encode(c.Members.All()) // fails only if the member has disconnected
	default:
		_, _ = io.Copy(io.Discard, io.LimitReader(r.Body, maxJSONBytes)) // ends the time limit for reading
		if err := l.admit(w, r, &req); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	}
}

// admit serves a request if it comes from the very member that it asks to repair.
func (l *Leader) admit(w http.ResponseWriter, r *http.Request, req *request) error {
	id := req.Member.ID
	if _, replaced := l.Running.Members.Get(req.idAfter()); replaced {
		id = req.idAfter()
	}
	damaged, err := l.Verify(r, id)
	if err != nil {
		return err
	}
	if err := checkGeneration(req.Generation, l.Running.Generation().ID); err != nil {
		return err
	}
	req.Member.PeerURLs = damaged.PeerURLs // a repair never moves a member
	if !l.busy.CompareAndSwap(false, true) {
		return errors.New("another repair is in progress")
	}
	defer l.busy.Store(false)
	return l.serve(w, r, req, damaged)
}

// checkGeneration returns an error unless the damaged member and the leader are known to have the same generation.
// Otherwise the damaged member's files may be all that is left of another history.
func checkGeneration(damaged, leader base.GenerationID) error {
	switch {
	case damaged == 0:
		return errors.New("the generation of the damaged member is unknown, so its data may not be the cluster's")
	case leader == 0:
		return fmt.Errorf("the damaged member belongs to generation %s, but the leader's generation is unknown", damaged)
	case damaged != leader:
		return fmt.Errorf("the damaged member belongs to generation %s, but the leader to generation %s", damaged, leader)
	}
	return nil
}

func (l *Leader) serve(w http.ResponseWriter, r *http.Request, req *request, damaged membership.Member) error {
	ctx, c := r.Context(), l.Running
	step := strings.TrimPrefix(r.URL.Path, Path)
	audit := func(text string) { peerapi.Audit(l.Logger, text, r, damaged, zap.String("kind", req.Kind)) }
	limited, cancel := c.Life.WithTimeout(ctx, silence)
	defer cancel()
	if step == stepPromote {
		if req.Kind != scrub.Identity || !c.Members.IsRemoved(req.Member.ID) {
			return errors.New("the learner does not replace a member")
		}
		_, err := c.Membership.Promote(caller.AsRoot(limited), req.idAfter())
		if err == nil {
			audit("promoted a member after its repair")
		}
		return err
	}
	v, err := l.look(limited)
	if err != nil {
		return err
	}
	switch step {
	case stepCheck:
		if err := v.checkFirst(req); err != nil {
			return err
		}
		if req.Kind == scrub.Divergence {
			if err := c.Hashes.CheckWitnesses(limited, req.Member.ID); err != nil {
				return err
			}
		}
		if err := l.confirm(ctx, w, req); err != nil {
			return err
		}
		w.Header().Set(headerBytes, fmt.Sprint(c.Member.Log().Stats().LiveBytes))
		own, _ := c.Members.Get(req.Member.ID)
		return json.NewEncoder(w).Encode(own)
	case stepReplace:
		audit("a member asks to be replaced because its raft log is damaged")
		return l.replace(limited, v, req)
	case stepState:
		if err := v.checkState(req); err != nil {
			return err
		}
		if err := l.confirm(ctx, w, req); err != nil { // the leader may have changed since stepCheck
			return err
		}
		audit("sending a snapshot to a member for its repair")
		return l.send(ctx, w, req.idAfter())
	}
	return fmt.Errorf("unknown step %q", step)
}

// confirm returns an error unless a quorum that excludes the damaged member has the same data as the
// leader. It may take minutes.
func (l *Leader) confirm(ctx context.Context, w http.ResponseWriter, req *request) error {
	c := l.Running
	return whileProcessing(w, c.Clock, func() error {
		return l.Guard.Do("compare hashes for a repair", func() error {
			return c.Hashes.ConfirmData(ctx, req.Member.ID, c.Member.Log().Stats().LiveBytes)
		})
	})
}

// whileProcessing calls f, and sends HTTP status 102 every aliveInterval until f returns.
func whileProcessing(w http.ResponseWriter, c clock.Clock, f func() error) error {
	t := c.NewTicker(aliveInterval)
	defer t.Stop()
	done := make(chan error, 1)
	go func() { done <- f() }()
	for {
		select {
		case <-t.C():
			w.WriteHeader(http.StatusProcessing)
		case err := <-done:
			return err
		}
	}
}

// look returns the cluster as of a linearizable read.
func (l *Leader) look(ctx context.Context) (*view, error) {
	c := l.Running
	if c.Digests {
		c.Hashes.CompareDigests(ctx)
	}
	if err := c.Member.Linearize(ctx); err != nil {
		return nil, err
	}
	progress, leads := c.Progress(ctx)
	if !leads {
		return nil, errs.ErrNotLeader
	}
	v := &view{
		now:        c.Clock.Now(),
		term:       progress.Term,
		applied:    c.Member.Applied(),
		replaced:   l.replaced,
		noLearners: l.MaxLearners < 1,
	}
	v.suspects = append(v.suspects, c.Hashes.Equality().Different...)
	for _, a := range c.Alarms.List(alarm.Corrupt) {
		v.suspects = append(v.suspects, a.Member)
	}
	for _, m := range c.Members.All() {
		p := progress.Members[m.ID]
		runs := m.ID == c.ID || p.RecentActive && c.Leadership.ConnectedSince(m.ID, v.now)
		v.members = append(v.members, seen{Member: m, match: p.Match, runs: runs, healthy: runs && !p.Snapshot})
	}
	return v, nil
}

// replace removes the damaged member and adds it back under its new ID. It is idempotent.
func (l *Leader) replace(ctx context.Context, v *view, req *request) error {
	c := l.Running
	if req.Kind != scrub.Identity {
		return errors.New("the member keeps its ID")
	}
	if !c.Members.IsRemoved(req.Member.ID) {
		if err := v.checkFirst(req); err != nil {
			return err
		}
		l.Logger.Warn("replacing a member whose raft log is damaged", zap.String("name", req.Member.Name),
			zap.Stringer("old-member-id", req.Member.ID), zap.Stringer("new-member-id", req.idAfter()))
		defer func() {
			if c.Members.IsRemoved(req.Member.ID) {
				l.replaced = append(l.replaced.After(v.now.Add(-replacementTime)), scrub.Repair{Time: v.now, Kind: req.Kind})
			}
		}()
	}
	// Finish the second membership change even if the member disconnects, because no later request would.
	ctx, cancel := c.Life.WithTimeout(context.WithoutCancel(ctx), silence)
	defer cancel()
	return c.Membership.Replace(
		ctx,
		req.Member.ID,
		membership.Member{ID: req.idAfter(), Name: req.Member.Name, PeerURLs: req.Member.PeerURLs},
	)
}

// send streams a snapshot to w. It returns an error only if it has written nothing.
func (l *Leader) send(ctx context.Context, w http.ResponseWriter, to base.MemberID) error {
	begun := false
	err := l.Running.Snapshots.Write(ctx, w, to, func(msg *raftpb.Message) error {
		b, err := proto.Marshal(msg)
		w.Header().Set(headerSnapshot, base64.StdEncoding.EncodeToString(b))
		begun = err == nil
		return err
	})
	if begun && err != nil { // the member sees that the end is missing
		l.Logger.Warn("failed to send the state for a repair", zap.Stringer("to", to), zap.Error(err))
		return nil
	}
	return err
}
