package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/testing/consistency"
)

// history is one simulation run. Clients send requests during several rounds of faults, after which the cluster
// recovers and the results are checked.
type history struct {
	c        *cluster
	load     *load
	watchers *watchers
	jobs     sync.WaitGroup // background work started by faults
	changing atomic.Bool    // a member is being added or removed
	taking   atomic.Bool    // the clients' permissions are being revoked
	// These are the periods in which clients had no permissions. The job that revokes the permissions owns the
	// slice.
	without []period

	compacted []consistency.Compaction // owned by the main goroutine
	mayDamage bool                     // see script.damage
}

// script holds the parameters of a history.
type script struct {
	seed    uint64
	members int
	steps   int
	planted plant
	only    []string // names of the faults to use; empty means all
	// Targeting the leader or the followers replaces the random rounds. Each fault that leaves a majority intact
	// then runs once, on its own, and writes must be acknowledged while it lasts.
	aim aim
	// hurried is how long clients send requests without pausing.
	hurried time.Duration
	// crowded makes members propose one write at a time. Other writes wait, and some are rejected.
	crowded bool
	// backedUp makes the members take backups, which are compared with the history at the end. Each run of the
	// script then gets a new bucket in backups.
	backedUp bool
	backups  *bucket
	// damage enables the faults that damage files. Histories without those faults are checked more strictly: no
	// member may exit or find damage.
	damage bool
	// outages lists the permanent faults that follow the rounds. Each affects a different member, and the first
	// member is chosen like the target of any other fault.
	outages []outage
	// twice runs the history a second time and compares the two runs, if the build supports exact replay.
	twice bool
}

// execute runs the history and returns what was recorded. It must be called inside a synctest bubble.
func (s script) execute() (*consistency.Record, *journal) {
	c := newCluster(s.seed, s.members, s.planted)
	c.crowded = s.crowded
	c.scrubInterval = 5 * time.Second
	h := &history{c: c, mayDamage: s.damage}
	if s.backups != nil {
		c.backups = s.backups
	}
	for _, b := range c.present() {
		if s.damage && c.rng.IntN(2) == 0 {
			// Disable mmap, because a simulated mapping is a copy of the file and would hide the damage from
			// reads.
			b.disk = memfs.NewMemWithoutMap()
		}
		if err := b.start(context.Background()); err != nil {
			c.problem("%s does not start: %v", b.name, err)
		}
	}
	rec := &consistency.Record{Name: "sim", Seed: s.seed, Network: "simulated"}
	if c.allServe() {
		if s.seed%3 == 0 {
			c.lockUp()
		}
		h.watchers = newWatchers(c)
		h.load = newLoad(c, 5, 2, s.hurried > 0)
		passTime(context.Background(), s.hurried)
		h.singly(s)
		for range s.steps {
			h.round(s.choose)
			if len(c.problems) > 0 {
				break
			}
		}
		if len(c.problems) == 0 && len(s.outages) > 0 {
			h.endure(s)
		}
		if len(c.problems) == 0 {
			h.finish(rec)
			s.backups.compare(c, rec, s.damage)
		} else {
			h.giveUp(rec)
		}
	}
	c.end()
	for _, b := range c.nodes {
		rec.Members = append(rec.Members, b.name)
	}
	rec.Journal = c.journal.plan
	rec.End.Problems = append(c.problems, c.journal.wrong...)
	return rec, c.journal
}

// choose returns a random fault.
func (s script) choose(rng *rand.Rand) fault {
	var may []fault
	for _, f := range faults {
		if len(s.only) == 0 || slices.Contains(s.only, f.name) {
			may = append(may, slices.Repeat([]fault{f}, f.weight)...)
		}
	}
	return may[rng.IntN(len(may))]
}

// moment is an action that is scheduled at some time during a round.
type moment struct {
	at time.Duration
	do func()
}

// round starts several overlapping faults and ends them, after which the cluster must acknowledge
// writes. It usually waits for all members to recover before the next round.
func (h *history) round(choose func(*rand.Rand) fault) {
	rng := h.c.rng
	var plan []moment
	add := func(at time.Duration, do func()) { plan = append(plan, moment{at, do}) }
	for range 1 + rng.IntN(3) {
		f := choose(rng)
		own := rand.New(rand.NewPCG(rng.Uint64(), 4)) // independent of the other faults
		begin := time.Duration(rng.Int64N(int64(1500 * time.Millisecond)))
		length := time.Duration(rng.ExpFloat64() * float64(1500*time.Millisecond))
		var end func()
		add(begin, func() {
			h.c.journal.note("begins: %s, for %v", f.name, length.Round(time.Millisecond))
			end = f.begin(h, own)
		})
		add(begin+min(length, 12*time.Second), func() {
			if end != nil {
				h.c.journal.note("ends: %s", f.name)
				end()
			}
		})
	}
	slices.SortStableFunc(plan, func(a, b moment) int { return cmp.Compare(a.at, b.at) })
	began := clock.Real{}.Now()
	for _, m := range plan {
		passTime(context.Background(), m.at-clock.Real{}.Now().Sub(began))
		m.do()
	}
	if rng.IntN(4) == 0 {
		return // the next round starts during the recovery
	}
	h.c.calm()
	before := h.load.wrote.Load()
	h.c.must("writes after a round", func() bool { return h.load.wrote.Load() >= before+5 })
}

// singly runs the single-member faults one at a time. The other members must keep acknowledging writes during
// each fault.
func (h *history) singly(s script) {
	if s.aim == anyone || len(s.outages) > 0 {
		return
	}
	for _, f := range faults {
		if f.writes == mayStop {
			continue
		}
		h.c.must("a leader", func() bool { return h.c.leader() != nil })
		h.c.aim = s.aim
		h.c.journal.note("begins: %s", f.name)
		end := f.begin(h, h.c.rng)
		h.c.aim = anyone
		before := h.load.wrote.Load()
		if !h.c.must("writes during "+f.name, func() bool { return h.load.wrote.Load() >= before+30 }) {
			return
		}
		if end != nil {
			end()
		}
		h.c.calm()
		h.jobs.Wait()
	}
}

// job runs f in a new goroutine and returns a channel that is closed when f returns.
func (h *history) job(f func()) <-chan struct{} {
	done := make(chan struct{})
	h.jobs.Go(func() {
		defer close(done)
		f()
	})
	return done
}

// every calls f at the given interval until stop is called.
func (h *history) every(interval time.Duration, f func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := h.job(func() {
		for passTime(ctx, interval) {
			f()
		}
	})
	return func() {
		cancel()
		<-done
	}
}

// settle ends all faults and waits until every member is serving and any damage has been resolved.
func (h *history) settle() bool {
	h.c.calm()
	h.jobs.Wait()
	h.c.calm() // again, for members that a job started in the meantime
	h.resolveDamage()
	return h.c.allServe()
}

// finish ends all faults, waits until the cluster is idle, and records the state of all members.
func (h *history) finish(rec *consistency.Record) {
	c := h.c
	h.settle()
	c.checkNoFalseDamage()
	passTime(context.Background(), time.Second)
	rec.Operations = h.load.end()
	h.denied(rec.Operations)
	c.must("all leases to end", func() bool {
		l := c.leader()
		return l != nil && l.Server.Machine().Leases.Len() == 0
	})
	c.must("a last write", func() bool {
		b := c.some(c.rng, 1)[0]
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		_, err := b.ask(ctx, func(l *process) error {
			var r pb.PutResponse
			if err := l.carry(
				ctx,
				operator,
				&pb.PutRequest{Key: []byte(consistency.ServingKey), Value: []byte("x")},
				&r,
			); err != nil {
				return err
			}
			rec.FinalRev = r.Header.Revision
			return nil
		})
		return err == nil
	})
	c.converted()
	rec.End.Members = c.equal(rec.FinalRev)
	for _, m := range rec.End.Members {
		if term := c.journal.newestTerm(); m.RaftTerm < term {
			c.problem("%s is at term %d at the end, after a leader of term %d", m.Name, m.RaftTerm, term)
		}
	}
	rec.Watches = h.watchers.end(rec.FinalRev)
	rec.Compacted = h.compacted
	rec.Final = final(rec.Watches, rec.FinalRev)
}

// giveUp ends a history that has already failed. It skips the final checks, which might wait forever.
func (h *history) giveUp(rec *consistency.Record) {
	h.c.calm()
	h.jobs.Wait()
	rec.Operations = h.load.end()
	h.watchers.cancel()
	h.watchers.running.Wait()
}

// equal waits until all members have the same state and returns it.
func (c *cluster) equal(revision int64) (all []consistency.MemberEnd) {
	c.must("all members to be equal", func() bool {
		all = c.states(revision)
		return len(all) == len(c.present()) && allEqual(all)
	})
	return all
}

// states returns the state of each member.
func (c *cluster) states(revision int64) (all []consistency.MemberEnd) {
	for _, b := range c.present() {
		ctx, cancel := context.WithTimeout(operator.context(context.Background()), callTimeout)
		_, err := b.ask(ctx, func(l *process) error {
			hash, err := l.Server.Maintenance.HashKV(ctx, &pb.HashKVRequest{Revision: revision})
			if err != nil {
				return err
			}
			st, err := l.Server.Maintenance.Status(ctx, &pb.StatusRequest{})
			if err != nil {
				return err
			}
			stores, err := l.Server.Machine().Sections(nil)
			if err != nil {
				return err
			}
			all = append(
				all,
				consistency.MemberEnd{
					Name:            b.name,
					Hash:            hash.Hash,
					HashRevision:    hash.HashRevision,
					CompactRevision: hash.CompactRevision,
					Stores: fmt.Sprintf(
						"%q",
						stores,
					),
					RaftIndex:     st.RaftIndex,
					RaftAppliedTo: st.RaftAppliedIndex,
					RaftTerm:      st.RaftTerm,
				},
			)
			return nil
		})
		cancel()
		if err != nil {
			c.journal.note("state of %s: %v", b.name, err)
		}
	}
	return all
}

func allEqual(ms []consistency.MemberEnd) bool {
	for _, m := range ms {
		m.Name = ms[0].Name
		if m != ms[0] {
			return false
		}
	}
	return true
}
