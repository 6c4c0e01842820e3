package app

import (
	"context"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/consensus/replica"
	"keelson/internal/state/alarm"
)

const (
	// progressWait limits the time that a report spends on the leader's view of replication.
	progressWait = 300 * time.Millisecond
	// progressRetry is the pause before that view is read again.
	progressRetry = 20 * time.Millisecond

	// The history is counted once the store has reached historyPercent of its quota.
	historyPercent = 70
	// historyWait is how long a report waits for a count. A slower count serves later reports.
	historyWait = 300 * time.Millisecond
	// A count is repeated after historyReuse, but counting takes at most 1/historyShare of one CPU.
	historyReuse = time.Second
	historyShare = 20
	// historyExpiry is how long a count is still reported once it is due to be repeated.
	historyExpiry = 30 * time.Second
)

// reporter holds the state that only Member.Report needs.
type reporter struct {
	m         *Member
	started   time.Time
	resources *resourceMeter
	pressure  memoryPressure
	commits   commitWatch
	history   refresher[historyCount]
	// certificateExpiry is in Unix milliseconds. The Node sets it, because it owns the certificates.
	certificateExpiry atomic.Int64
}

// newReporter must be called before the server starts. Its measurements use the health monitor's timer.
func newReporter(m *Member) *reporter {
	r := &reporter{m: m, started: m.out.Clock.Now()}
	r.resources = &resourceMeter{
		out: &m.out, dir: m.r.memberDir, cores: runtime.GOMAXPROCS(0), memoryLimit: m.plan.limit,
	}
	r.pressure.budget = m.Memory
	r.resources.poll()
	m.Server.Health.AddCheck(func() { r.pressure.poll(m.out.Clock.Now()) })
	m.Server.Health.AddCheck(r.resources.poll)
	m.Server.Health.AddCheck(func() {
		r.commits.poll(m.replica.State().IsLeader, m.replica.Committed(), m.r.wal.LastIndex())
	})
	m.Server.Health.AddCheck(func() { m.peers.CountSilence(m.cfg.Raft.ElectionTimeout()) })
	return r
}

// Report describes the member for a survey. It works before the member is ready, and returns within a second whatever
// the state of the quorum, the disk, the backup repository and the key source. The caller owns the result.
func (m *Member) Report(ctx context.Context) *keelsonv1.MemberReport {
	r := m.reporter
	// These steps may wait, so they come first and the other facts are current.
	resources := r.resources.report(ctx)
	r.refreshHistory(ctx)
	progress := r.progress(ctx)

	state, sizes := m.replica.State(), m.Server.Log().Stats()
	out := &keelsonv1.MemberReport{
		MemberId:                 uint64(m.ID()),
		Version:                  config.KeelsonVersion,
		UptimeMs:                 m.out.Clock.Now().Sub(r.started).Milliseconds(),
		Starting:                 !isClosed(m.Ready()) || m.awaitsAdmission(),
		Leader:                   uint64(state.Leader),
		Term:                     uint64(state.Term),
		AppliedIndex:             uint64(m.Server.Applied()),
		LeaderChanges:            int32(m.Server.Leader().RecentChanges()),
		Contacts:                 r.contacts(progress),
		DbSize:                   sizes.Bytes,
		DbSizeInUse:              sizes.LiveBytes,
		Quota:                    r.quota(),
		Alarms:                   r.alarms(),
		Problems:                 r.problems(),
		CertificateExpiresUnixMs: r.certificateExpiry.Load(),
		Generation:               r.generation(),
		Backups:                  r.backups(),
		Resources:                resources,
	}
	if !out.Starting {
		out.Closed = r.closed()
	}
	if c := m.cfg.Compaction; c.Period > 0 || c.Revisions > 0 {
		out.AutoCompaction = c.Retention
	}
	var compacted int64
	out.Revision, compacted = r.revisions()
	if count := r.history.last(); count.serves(m.out.Clock.Now().Add(-historyExpiry), compacted) {
		out.HistoryBytes = proto.Int64(min(count.bytes, sizes.LiveBytes))
	}
	return out
}

func (r *reporter) revisions() (current, compacted int64) {
	v := r.m.r.machine.KV.View()
	defer v.Release()
	return v.Revision(), max(v.CompactRevision(), 0)
}

// quota returns 0 if there is none.
func (r *reporter) quota() int64 {
	if quota, limited := r.m.cfg.Storage.Quota(); limited {
		return quota
	}
	return 0
}

func (r *reporter) closed() string {
	var texts []string
	for _, reason := range r.m.Closed.Active() {
		if reason.Name != closureName {
			texts = append(texts, reason.Text)
		}
	}
	return strings.Join(texts, "; ")
}

// progress returns the replication state of each member. It returns nil unless this member is the leader and its raft
// loop responds in time.
//
// Raft marks all followers as inactive once per election timeout, until their next response. A single reading would
// therefore sometimes blame a healthy follower, so progress reads again while a connected follower is inactive.
func (r *reporter) progress(ctx context.Context) map[base.MemberID]replica.MemberProgress {
	m := r.m
	if !m.replica.State().IsLeader {
		return nil
	}
	ctx, cancel := m.Server.Life().WithTimeout(ctx, progressWait)
	defer cancel()
	var known map[base.MemberID]replica.MemberProgress
	for ctx.Err() == nil {
		p, ok := m.replica.Progress(ctx)
		if !ok {
			break
		}
		settled := true
		for id, member := range p.Members {
			member.RecentActive = member.RecentActive || known[id].RecentActive
			p.Members[id] = member
			settled = settled && (member.RecentActive || !m.peers.connected(id))
		}
		known = p.Members
		if settled {
			break
		}
		waitUpTo(ctx, m.out.Clock, progressRetry, nil)
	}
	if !m.replica.State().IsLeader {
		return nil
	}
	return known
}

func (r *reporter) contacts(progress map[base.MemberID]replica.MemberProgress) (all []*keelsonv1.Contact) {
	committed := r.m.replica.Committed()
	for _, other := range r.m.r.machine.Members.All() {
		if other.ID == r.m.ID() {
			continue
		}
		c := r.m.peers.Contact(other.ID)
		contact := &keelsonv1.Contact{
			MemberId: uint64(other.ID), Connected: c.Connected, SilentMs: c.Silence.Milliseconds(),
			NeverHeard: !c.Heard, RoundTripUs: c.RoundTrip.Microseconds(),
		}
		if c.RedialErr != nil {
			contact.RedialFailure = strings.ToValidUTF8(c.RedialErr.Error(), "?")
		}
		if p, ok := progress[other.ID]; ok {
			contact.Replication = &keelsonv1.Replication{Active: p.RecentActive, Snapshot: p.Snapshot}
			if p.Match > 0 {
				contact.Replication.Behind = proto.Uint64(uint64(committed - min(p.Match, committed)))
			}
		}
		all = append(all, contact)
	}
	return all
}

func (r *reporter) alarms() (all []*keelsonv1.ReportedAlarm) {
	for _, a := range r.m.Server.Alarms() {
		all = append(all, &keelsonv1.ReportedAlarm{
			Kind: a.Kind.String(), MemberId: uint64(a.Member), ClearsItself: r.m.Server.Space.ClearsItself(a),
		})
	}
	return all
}

func (r *reporter) generation() *keelsonv1.ReportedGeneration {
	g := r.m.Server.Generation.Current()
	if g.ID == 0 {
		return nil
	}
	return &keelsonv1.ReportedGeneration{
		Id: uint64(g.ID), Reason: string(g.Reason), BeganUnixMs: g.Began.UnixMilli(),
		Parent: uint64(g.Parent), BranchRevision: g.BranchRevision,
	}
}

func (r *reporter) backups() *keelsonv1.ReportedBackups {
	if !r.m.Backups.Enabled() {
		return nil
	}
	figures, onDuty := r.m.Backups.Figures()
	out := &keelsonv1.ReportedBackups{OnDuty: onDuty}
	if onDuty && !figures.LogAt.IsZero() {
		out.AgeMs = proto.Int64(max(r.m.out.Clock.Now().Sub(figures.LogAt).Milliseconds(), 0))
	}
	return out
}

// historyCount is the size of the old versions of all keys. The zero value means that it is unknown.
type historyCount struct {
	bytes     int64
	compacted int64     // the compaction revision at the time of the count
	due       time.Time // when the count should be repeated
}

// serves reports whether the count was not yet due at the given time, and no compaction has happened since.
func (c historyCount) serves(at time.Time, compacted int64) bool {
	return at.Before(c.due) && c.compacted == compacted
}

// refreshHistory counts the history if the store is nearly full. Only reports start a count, because it visits every
// key.
func (r *reporter) refreshHistory(ctx context.Context) {
	m := r.m
	nearlyFull := r.quota() > 0 && m.Server.Log().Stats().LiveBytes >= r.quota()/100*historyPercent
	alarmed := slices.ContainsFunc(m.Server.Alarms(), func(a alarm.Alarm) bool { return a.Kind == alarm.NoSpace })
	_, compacted := r.revisions()
	if !nearlyFull && !alarmed || r.history.last().serves(m.out.Clock.Now(), compacted) {
		return
	}
	done := r.history.refresh(func(f func()) { m.Server.Life().Go("history count", f) }, r.countHistory)
	waitUpTo(ctx, m.out.Clock, historyWait, done)
}

func (r *reporter) countHistory() (count historyCount) {
	m := r.m
	// After an error the size is unknown. The count for the metrics logs the same error.
	_ = m.out.Metrics.Guard.Do("usage", func() error {
		usage, err := m.Server.Operations.CountKeys(m.Server.Life().Context(), &keelsonv1.UsageRequest{Fresh: true})
		if err != nil {
			return err
		}
		reuse := max(historyReuse, time.Duration(usage.TookUs)*time.Microsecond*historyShare)
		count = historyCount{
			bytes: usage.GetTotal().GetHistoryBytes(), compacted: usage.CompactRevision, due: m.out.Clock.Now().Add(reuse),
		}
		return nil
	})
	return count
}
