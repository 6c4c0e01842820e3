package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
	"keelson/internal/ops/backup"
)

// source identifies the state to which keys are restored.
type source struct {
	revision int64
	point    string    // the restore point, or "" if the state is read from the cluster's history
	time     time.Time // zero if it is unknown
}

func (s source) String() string {
	text := fmt.Sprint("revision ", s.revision)
	if !s.time.IsZero() {
		text += " (" + backup.FormatTime(s.time) + ")"
	}
	if s.point == "" {
		return text + " in the history"
	}
	return text + " in the backup " + s.point
}

// flag returns the flag that selects the same state again. Repeating a command with --ago would not.
func (s source) flag() string {
	if s.point == "" {
		return fmt.Sprint("--rev ", s.revision)
	}
	return "--from " + s.point
}

// target is a revision of the running cluster.
type target struct {
	revision int64
	// If the revision was found by its time, then time is when the cluster had reached it, and the revisions after
	// it up to unsure may also have been written before the time that the user asked for.
	time   time.Time
	unsure int64
}

// plan finds the changes that restore the state that the user has selected.
func (p *putBack) plan(ctx context.Context, wanted backup.Selector) error {
	switch {
	case p.flags.from != "" || p.flags.repository.url != "":
		// The backups may belong to another cluster, so this cluster's history says nothing about them.
		return p.planFromBackup(ctx, wanted, 0)
	case wanted.Revision != 0:
		return p.planAt(ctx, target{revision: wanted.Revision})
	}
	t, err := p.c.targetAt(wanted.Time)
	if err != nil {
		return withReason(err, p.planFromBackup(ctx, wanted, 0))
	}
	return p.planAt(ctx, t)
}

// planAt reads the target from the history or, if the history does not have it or loses it meanwhile, from a backup.
func (p *putBack) planAt(ctx context.Context, t target) error {
	p.source = source{revision: t.revision, time: t.time}
	err := p.checkOrderInHistory(ctx, t)
	if err == nil {
		err = p.compare(history{p, t.revision})
	}
	switch {
	case isCompacted(err):
		err = fmt.Errorf("revision %d has been compacted", t.revision)
	case errors.Is(err, rpctypes.ErrFutureRev):
		err = fmt.Errorf("the cluster has not reached revision %d", t.revision)
	default:
		return err
	}
	return withReason(err, p.planFromBackup(ctx, backup.Selector{Revision: t.revision}, t.unsure))
}

// withReason adds the reason why the backups were needed to an error from reading them.
func withReason(reason, err error) error {
	if _, unsure := errors.AsType[unsureError](err); err == nil || unsure {
		return err
	}
	return fmt.Errorf("%s, and restoring from the backups failed: %w", reason.Error(), err)
}

// planLastChange finds the change that reverts the last put or delete of the selected key.
func (p *putBack) planLastChange(ctx context.Context) error {
	key := string(p.selected.keys.Key)
	r, err := withinTimeout(p.c, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return p.client.Get(ctx, key, clientv3.WithKeysOnly())
	})
	if err != nil {
		return err
	}
	var last, is int64
	if len(r.Kvs) == 0 {
		last, err = p.findDeletion(ctx, key)
	} else {
		last, is = r.Kvs[0].ModRevision, r.Kvs[0].ModRevision
	}
	switch {
	case err != nil:
		return err
	case len(r.Kvs) > 0 && r.Kvs[0].Version == 1:
		// The last change created the key, so no older state is needed.
		p.source = source{revision: last - 1}
		err = p.compare(savedKeys{})
	default:
		err = p.planAt(ctx, target{revision: last - 1})
	}
	if err == nil && len(p.changes) > 0 && p.changes[0].is != is {
		return errors.New("the key has just been modified again; see \"etcdctl history\", and choose a revision with --rev")
	}
	return err
}

// findDeletion returns the revision that deleted a key which does not exist now.
func (p *putBack) findDeletion(ctx context.Context, key string) (int64, error) {
	r, _, err := p.c.versionsOf(key, 1)
	if err != nil {
		return 0, fmt.Errorf("cannot find out when the key was deleted, so pass --rev: %w", err)
	}
	if len(r.Versions) > 0 {
		return r.Versions[0].Revision, nil
	}
	revision, err := p.lastChangeInBackup(ctx, r.Revision)
	if err != nil {
		return 0, fmt.Errorf("%s does not exist, and neither the history nor the backups show its deletion (%w); "+
			"check the key, or pass a moment at which it existed with --ago, --at, --rev or --from",
			safetext.Key([]byte(key)), err)
	}
	return revision, nil
}

// targetAt asks the members for the revision at a time. All questions go to one member, because each member notes
// the times for itself.
func (c *ctl) targetAt(when time.Time) (t target, err error) {
	err = c.firstMember(c.client.Endpoints, func(ctx context.Context, client *clientv3.Client) error {
		operations := operationsOf(client)
		at, err := operations.RevisionAt(ctx, &keelsonv1.RevisionAtRequest{UnixMs: when.UnixMilli()})
		switch {
		case isUnimplemented(err):
			return errors.New("the server runs etcd, which does not record the times of revisions (use --rev)")
		case err != nil:
			return err
		case at.Revision == 0 && at.OldestUnixMs == 0:
			return errors.New("the member has not recorded the times of any revisions yet (use --rev)")
		case at.Revision == 0:
			return fmt.Errorf("the member has recorded the times of revisions only since %s (use --rev with a "+
				"revision from \"etcdctl history KEY\", or ask a member that has been running for longer)",
				backup.FormatTime(time.UnixMilli(at.OldestUnixMs)))
		}
		t = target{revision: at.Revision, time: time.UnixMilli(at.UnixMs), unsure: math.MaxInt64}

		// Find the first point with a later revision, and the point before it. If the member still had the same
		// revision at or after the requested time, then nothing was written in between.
		next, err := operations.RevisionAt(ctx, &keelsonv1.RevisionAtRequest{Revision: at.Revision + 1})
		if err != nil {
			return err
		}
		before := int64(math.MaxInt64 / time.Millisecond)
		if next.Revision != 0 {
			before, t.unsure = next.UnixMs-1, next.Revision
		}
		still, err := operations.RevisionAt(ctx, &keelsonv1.RevisionAtRequest{UnixMs: before})
		if still.GetRevision() == at.Revision && still.GetUnixMs() >= when.UnixMilli() {
			t.unsure = 0
		}
		return err
	})
	return t, err
}

// unsureError reports that selected keys were changed so close to the requested time that the order is unknown.
type unsureError struct{ before, after source }

func (e unsureError) Error() string {
	return fmt.Sprintf("the keys were changed around that time, and the recorded times do not show whether before or "+
		"after it, so nothing was restored; use %s for the state before those changes, or %s for the state after them",
		e.before.flag(), e.after.flag())
}

// progressPoll is how often undo asks whether a watch has caught up.
const progressPoll = 50 * time.Millisecond

// checkOrderInHistory returns an unsureError if a selected key changed in the target's unsure revisions. It reads
// the events, because comparing two states would miss a key that was created and deleted again.
func (p *putBack) checkOrderInHistory(ctx context.Context, t target) error {
	if t.unsure <= t.revision {
		return nil
	}
	current, err := p.currentRevision()
	upTo := min(t.unsure, current)
	if err != nil || upTo <= t.revision {
		return err
	}
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	from, end := bounds(p.selected.keys)
	events := p.client.Watch(ctx, from, clientv3.WithRange(end), clientv3.WithRev(t.revision+1))
	poll := p.c.Clock.NewTicker(progressPoll)
	defer poll.Stop()
	var last int64
	for seen := t.revision; seen < upTo; {
		select {
		case <-poll.C():
			if err := p.client.RequestProgress(ctx); err != nil {
				return err
			}
		case r, open := <-events:
			if err := r.Err(); err != nil {
				return err
			}
			if !open {
				return errors.New("the member stopped sending the history")
			}
			if r.IsProgressNotify() {
				seen = r.Header.Revision
			}
			for _, e := range r.Events {
				seen = e.Kv.ModRevision
				if seen <= upTo && p.selected.contains(e.Kv.Key) {
					last = seen
				}
			}
		}
	}
	if last != 0 {
		return unsureError{source{revision: t.revision}, source{revision: last}}
	}
	return nil
}

func (p *putBack) currentRevision() (int64, error) {
	from, _ := bounds(p.selected.keys)
	r, err := withinTimeout(p.c, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return p.client.Get(ctx, from, clientv3.WithCountOnly())
	})
	if err != nil {
		return 0, err
	}
	return r.Header.Revision, nil
}
