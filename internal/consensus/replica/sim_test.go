package replica

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/testing/fakeclock"
)

// The randomized test has five replicas, of which two join later. The links lose, repeat, delay and
// reorder messages. There are crashes with and without power cuts, stalled disks, checkpoints that
// cut the log, and membership changes. The seed decides these events. The scheduler and raft's
// random numbers are not under its control.
//
//	go test ./internal/consensus/replica -run TestRandom -sim.seed=7 -sim.runs=1 -sim.steps=20000
var (
	simSeed  = flag.Uint64("sim.seed", 1, "seed of the first randomized run")
	simRuns  = flag.Int("sim.runs", 4, "number of randomized runs")
	simSteps = flag.Int("sim.steps", 30000, "steps of a randomized run")
)

var errCrash = errors.New("crashed")

type sim struct {
	t     *testing.T
	rnd   *rand.Rand // for the main goroutine
	nodes []*simNode
	plan  []*pb.ConfChange // remaining changes, in order
	next  int              // number of proposals

	mu      sync.Mutex
	lines   []envelope
	cut     map[[2]base.MemberID]bool
	history map[base.Index]*pb.Entry // entries applied by any replica
	top     base.Index
	leaders map[base.Term]base.MemberID
	asked   map[uint64]base.Index // the lowest valid index for each read
	reads   int
}

// envelope is a sent message, together with the machine's state if the message is a snapshot.
type envelope struct {
	m  *pb.Message
	st memState
}

type simNode struct {
	node
	up    bool
	stall chan struct{}
	tasks sync.WaitGroup // running checkpoints
}

func newSim(t *testing.T, seed uint64) *sim {
	s := &sim{
		t: t, rnd: rand.New(rand.NewPCG(seed, 0)), cut: map[[2]base.MemberID]bool{}, history: map[base.Index]*pb.Entry{},
		leaders: map[base.Term]base.MemberID{}, asked: map[uint64]base.Index{},
	}
	gone := 1 + s.rnd.Uint64N(3)
	for i, p := range []struct {
		typ pb.ConfChangeType
		id  uint64
	}{
		{pb.ConfChangeAddLearnerNode, 4}, {pb.ConfChangeAddNode, 4}, {pb.ConfChangeRemoveNode, gone},
		{pb.ConfChangeAddNode, 5}, {pb.ConfChangeRemoveNode, 1 + gone%3},
	} {
		s.plan = append(s.plan, &pb.ConfChange{Id: proto.Uint64(uint64(i)), Type: p.typ.Enum(), NodeId: proto.Uint64(p.id)})
	}
	for id := base.MemberID(1); id <= 5; id++ {
		n := &simNode{node: node{id: id, log: &memLog{}, clock: fakeclock.New(time.Unix(0, 0))}}
		s.nodes = append(s.nodes, n)
		s.start(n, memState{})
	}
	return s
}

// start starts a replica with its disk.
func (s *sim) start(n *simNode, from memState) {
	n.log.set(func(l *memLog) { l.err, l.snapErr = nil, nil })
	n.machine = newMachine(s.t)
	n.machine.applied, n.machine.conf, n.machine.checkpoint = append([]*pb.Entry(nil), from.ents...), from.conf, from
	n.machine.observe, n.machine.observeRead = s.applied, s.readCompleted
	n.machine.observeState = func(st State) {
		if st.IsLeader {
			s.led(st.Term, n.id)
		}
	}
	n.machine.sendTo = func(m *pb.Message) {
		m.Snapshot = nil // raft only wanted to request one
		st := n.machine.capture()
		s.send(envelope{&pb.Message{Type: m.Type, From: m.From, To: m.To, Term: m.Term, Snapshot: st.message()}, st})
	}
	n.build(s.t, func(ms []*pb.Message) {
		for _, m := range ms {
			s.send(envelope{m: m})
		}
	}, func(c *Config) {
		c.Snapshots, c.CacheBytes, c.MaxBatchBytes = n.machine, 2000, 3000
		if n.log.hard == nil && n.id <= 3 {
			c.Bootstrap = []Peer{{ID: 1}, {ID: 2}, {ID: 3}}
			return
		}
		n.log.open(from.index(), from.term(), c)
		c.ConfState = from.conf
	})
	n.Start()
	n.up = true
}

// crash stops a replica. After a power cut, unsynced data is lost.
func (s *sim) crash(n *simNode, power bool) {
	if s.rnd.IntN(2) == 0 { // the next write fails, instead of a graceful stop
		n.log.set(func(l *memLog) { l.err = errCrash })
	}
	s.unstall(n)
	n.Stop()
	n.tasks.Wait()
	n.up = false
	if f := n.machine.failure; f != nil && !errors.Is(f, errCrash) {
		s.t.Fatalf("member %d failed: %v", n.id, f)
	}
	if power {
		n.log.set(func(l *memLog) { l.hard = l.synced })
	}
}

func (s *sim) send(e envelope) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.lines) > 20000 {
		s.lines = s.lines[10000:] // a long partition
	}
	s.lines = append(s.lines, e)
}

func (s *sim) applied(e *pb.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := base.Index(e.GetIndex())
	if was := s.history[i]; was == nil {
		s.history[i] = e
		s.top = max(s.top, i)
	} else if was.GetTerm() != e.GetTerm() || string(was.Data) != string(e.Data) {
		s.t.Errorf("entry %d was applied as %v and as %v", i, was, e)
	}
}

func (s *sim) led(term base.Term, id base.MemberID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if was := s.leaders[term]; was != 0 && was != id {
		s.t.Errorf("members %d and %d both led term %d", was, id, term)
	}
	s.leaders[term] = id
}

func (s *sim) readCompleted(id uint64, index base.Index) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reads++
	if index < s.asked[id] {
		s.t.Errorf("a read got index %d, but %d was applied before it began", index, s.asked[id])
	}
}

// deliver delivers one message, usually one of the oldest.
func (s *sim) deliver(rough bool) bool {
	s.mu.Lock()
	n := len(s.lines)
	if n == 0 {
		s.mu.Unlock()
		return false
	}
	i, fate := 0, 100
	if rough {
		i, fate = s.rnd.IntN(min(n, 1+s.rnd.IntN(30))), s.rnd.IntN(100)
	}
	e := s.lines[i]
	if fate > 1 { // otherwise it is delivered again later
		s.lines = slices.Delete(s.lines, i, i+1)
	}
	from, to := base.MemberID(e.m.GetFrom()), base.MemberID(e.m.GetTo())
	lost := s.cut[[2]base.MemberID{from, to}] || fate > 1 && fate < 4
	s.mu.Unlock()
	src, dst := s.nodes[from-1], s.nodes[to-1]
	ok := !lost && dst.up
	if e.m.GetType() == pb.MsgSnap {
		if ok {
			dst.machine.receive(e.st)
			if ok = dst.Receive(e.m); !ok {
				dst.machine.SnapshotIgnored(e.m.Snapshot)
			}
		}
		src.SnapshotSent(to, ok)
		return true
	}
	if ok {
		dst.Receive(proto.Clone(e.m).(*pb.Message))
	} else if src.up && s.rnd.IntN(3) == 0 {
		src.Unreachable(to)
	}
	return true
}

// settle removes all faults and waits until all members have applied the same entries.
func (s *sim) settle() {
	s.t.Helper()
	s.mu.Lock()
	clear(s.cut)
	s.mu.Unlock()
	for _, n := range s.nodes {
		if n.up {
			s.crash(n, false)
		}
		s.start(n, n.machine.checkpoint)
	}
	late := time.After(patience)
	for round := 0; !s.agreed(); round++ {
		select {
		case <-late:
			s.t.Fatalf("the members do not agree:\n%s", s.describe())
		default:
		}
		n := s.nodes[round%len(s.nodes)]
		n.clock.Advance(100 * time.Millisecond)
		if round%50 == 0 {
			s.propose(n)
			s.changeConf()
		}
		for range 100 {
			if !s.deliver(false) {
				runtime.Gosched()
			}
		}
	}
}

// agreed reports whether all current members have applied all entries, and all planned changes are
// made.
func (s *sim) agreed() bool {
	s.mu.Lock()
	top := s.top
	s.mu.Unlock()
	if len(s.plan) > 0 {
		return false
	}
	conf := s.conf()
	for _, id := range append(conf.GetVoters(), conf.GetLearners()...) {
		if s.nodes[id-1].machine.capture().index() < top {
			return false
		}
	}
	return top > 0
}

func (s *sim) describe() (out string) {
	for _, n := range s.nodes {
		st := n.machine.capture()
		out += fmt.Sprintf("member %d: %+v, applied %d, commit %d, log %d-%d, %v, failure %v\n", n.id, n.State(), st.index(),
			n.Committed(), n.log.before, n.log.last(), st.conf, n.machine.failure)
	}
	return out + fmt.Sprintf("top %d, plan %v, lines %d", s.top, s.plan, len(s.lines))
}

func TestRandom(t *testing.T) {
	runs := *simRuns
	if testing.Short() {
		runs = 1
	}
	for i := range runs {
		seed := *simSeed + uint64(i)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := newSim(t, seed)
			defer func() { // otherwise the replicas could not stop
				for _, n := range s.nodes {
					s.unstall(n)
				}
			}()
			for range *simSteps {
				s.step()
				if t.Failed() {
					t.Fatalf("the simulation failed in this state:\n%s", s.describe())
				}
			}
			s.settle()
			installs := 0
			for _, n := range s.nodes {
				installs += len(n.machine.installs)
				s.crash(n, false)
			}
			t.Logf("%d entries, %d terms, %d reads, %d installs since the last start", s.top, len(s.leaders), s.reads, installs)
		})
	}
}
