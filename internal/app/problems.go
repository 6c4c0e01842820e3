package app

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/memory"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/admission"
)

// problems returns the health monitor's problems, followed by the kinds that only a report has.
func (r *reporter) problems() (all []*keelsonv1.ReportedProblem) {
	monitored := r.m.Server.Health.Problems()
	// Every member notices that the cluster does not commit, so that must not look like a fault of its own.
	if cause := r.m.replica.Condition().Cause; cause == replica.CommitStalled || r.commits.isStalled() {
		isSymptom := func(p base.Problem) bool { return p.Kind == base.ProblemNotFollowing && cause == replica.CommitStalled }
		monitored = append(slices.DeleteFunc(monitored, isSymptom), base.Problem{
			Kind: base.ProblemNoCommits, Text: "a majority of the members does not store the leader's new entries",
		})
	}
	for _, p := range slices.Concat(monitored, []base.Problem{
		{Kind: base.ProblemDataDiffers, Text: r.dataDiffers()},
		{Kind: base.ProblemDamage, Text: r.damage()},
		{Kind: base.ProblemKeySource, Text: r.keySource()},
		{Kind: base.ProblemBackups, Text: r.m.Backups.Problem()},
	}) {
		if p.Text != "" {
			all = append(all, &keelsonv1.ReportedProblem{Kind: string(p.Kind), Text: p.Text})
		}
	}
	// Without a leader or a working disk even an ordinary load piles up, and no client is to blame for that.
	if !r.m.Server.HasLeader() || slices.ContainsFunc(monitored, delaysWrites) {
		return all
	}
	if text, client := r.overload(); text != "" {
		all = append(all, &keelsonv1.ReportedProblem{Kind: string(base.ProblemOverload), Text: text, Subject: client})
	}
	return all
}

func delaysWrites(p base.Problem) bool {
	return p.Kind == base.ProblemDiskSlow || p.Kind == base.ProblemDiskFull || p.Kind == base.ProblemNotFollowing ||
		p.Kind == base.ProblemNoCommits
}

// stalledPolls is the number of election timeouts for which a leader may commit nothing although it has entries. The
// replica waits much longer before it acts on that, but a survey must not call the cluster healthy meanwhile.
const stalledPolls = 3

// commitWatch notices a leader whose entries are not committed.
type commitWatch struct {
	committed base.Index // at the last poll
	polls     atomic.Int32
}

// poll is called once per election timeout.
func (w *commitWatch) poll(isLeader bool, committed, last base.Index) {
	if isLeader && last > committed && committed == w.committed {
		w.polls.Add(1)
	} else {
		w.polls.Store(0)
	}
	w.committed = committed
}

func (w *commitWatch) isStalled() bool { return w.polls.Load() >= stalledPolls }

func (r *reporter) dataDiffers() string {
	members := r.m.r.machine.Members
	var names []string
	for _, id := range r.m.Server.HashCheck.Equality().Different {
		if _, ok := members.Get(id); ok { // It may have been removed since the comparison.
			names = append(names, members.Describe(id))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "the last comparison found different data on " + strings.Join(names, " and ")
}

func (r *reporter) damage() string {
	damage := r.m.Scrub.Unrepaired()
	if len(damage) == 0 {
		return ""
	}
	last := damage[len(damage)-1]
	text := fmt.Sprintf("%s is damaged and has not been repaired: %s", last.File, last.Reason)
	if len(damage) > 1 {
		text += fmt.Sprintf(" (the newest of %d findings)", len(damage))
	}
	return text
}

func (r *reporter) keySource() string {
	if err := r.m.r.ring.Status().Err; err != nil {
		return fmt.Sprintf("the last attempt to fetch the key and update the keyring failed: %v", err)
	}
	return ""
}

// overload describes a recent overload, and names the client that causes most of it. The text does not name the
// client, because only the root role may see that.
func (r *reporter) overload() (text, client string) {
	now := r.m.out.Clock.Now()
	queues, overloaded := r.m.Server.Queues.Overload(now)
	switch {
	case !overloaded:
		return r.pressure.describe(now)
	case queues.Rejected:
		return "writes arrive faster than they can be stored, and some were rejected after waiting too long", queues.Client
	}
	return "requests arrive faster than they can be served, and wait in a queue", queues.Client
}

// memoryPressure watches for requests that the memory budget delays or rejects. It is safe for concurrent use.
type memoryPressure struct {
	budget *memory.Budget

	mu      sync.Mutex
	counts  memory.Counts // at the last poll
	waiting bool          // whether requests were waiting at the last poll
	strain  admission.Strain
	client  string // the client that held the most memory when there was last pressure
}

// poll looks at the budget. It counts only the requests that are waiting right now, so brief waits are rarely seen.
func (p *memoryPressure) poll(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.waiting && p.budget.Counts() == p.counts {
		return // Stats would visit every connection.
	}
	p.note(p.budget.Stats(), now)
}

// note needs p.mu.
func (p *memoryPressure) note(stats memory.Stats, now time.Time) {
	rejected := stats.Resets > p.counts.Resets || stats.Evictions > p.counts.Evictions
	p.counts, p.waiting = stats.Counts, stats.Waiting > 0
	if rejected {
		p.strain.NoteRejection(now)
		p.client = stats.LastClosed // It has lost its memory, so the largest holder may now be an innocent client.
	}
	if !p.waiting {
		return
	}
	p.strain.NoteDelay(now)
	p.client = ""
	for name, held := range stats.ByClient {
		if most := stats.ByClient[p.client]; held > most || held == most && name < p.client {
			p.client = name
		}
	}
}

func (p *memoryPressure) describe(now time.Time) (text, client string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.strain.Rejected(now):
		return "clients have used up their memory budget, so streams or connections were closed", p.client
	case p.strain.Overloaded(now):
		return "clients have used up their memory budget, so requests wait for memory", p.client
	}
	return "", ""
}
