package replica

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/testing/fakeclock"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// patience is the timeout for events that normally happen immediately.
const patience = time.Minute

var errDisk = errors.New("the disk is broken")

// memMachine is a Machine that records the calls.
type memMachine struct {
	t *testing.T

	mu      sync.Mutex
	changed *sync.Cond
	applied []*pb.Entry
	conf    *pb.ConfState
	indexes map[uint64]base.Index
	states  []State
	failure error
	batches int
	block   chan struct{} // if not nil, Apply waits until it is closed
	reject  bool          // treat configuration changes as invalid
	err     error         // returned by Apply
	space   int64         // FreeSpace returns this value minus one; 0 means plenty of space

	checkpoint memState                  // the state after a restart
	incoming   map[base.Index][]memState // received, neither installed nor ignored
	sendTo     func(*pb.Message)         // for SendSnapshot
	installErr error
	installs   []base.Index
	ignored    []base.Index

	applying     atomic.Bool
	full         atomic.Int64    // number of LogFull calls
	observe      func(*pb.Entry) // called for each applied entry
	observeRead  func(id uint64, index base.Index)
	observeState func(State)
}

// memState is the state of a machine: all applied entries.
type memState struct {
	ents []*pb.Entry
	conf *pb.ConfState
}

func (s memState) index() base.Index { return base.Index(len(s.ents)) }

func (s memState) term() base.Term {
	if len(s.ents) == 0 {
		return 0
	}
	return base.Term(s.ents[len(s.ents)-1].GetTerm())
}

// capture returns the current state.
func (m *memMachine) capture() memState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return memState{append([]*pb.Entry(nil), m.applied...), m.conf}
}

// receive stores a received state for Install.
func (m *memMachine) receive(s memState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.incoming[s.index()] = append(m.incoming[s.index()], s)
}

func (m *memMachine) SendSnapshot(msg *pb.Message) { m.sendTo(msg) }

func (m *memMachine) Install(s *pb.Snapshot) error {
	m.mu.Lock()
	block := m.block
	m.mu.Unlock()
	if block != nil {
		<-block
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.installErr != nil {
		return m.installErr
	}
	index := base.Index(s.GetMetadata().GetIndex())
	if len(m.incoming[index]) == 0 {
		m.t.Errorf("nothing was received for the snapshot at %d", index)
		return errDisk
	}
	if len(m.applied) >= int(index) {
		m.t.Errorf("a snapshot at %d is installed over %d", index, len(m.applied))
	}
	st := m.dropLocked(index)
	m.applied, m.conf, m.checkpoint = append([]*pb.Entry(nil), st.ents...), st.conf, st
	if m.observe != nil {
		for _, e := range st.ents {
			m.observe(e)
		}
	}
	m.installs = append(m.installs, index)
	m.changed.Broadcast()
	return nil
}

func (m *memMachine) dropLocked(index base.Index) memState {
	all := m.incoming[index]
	st := all[0]
	m.incoming[index] = all[1:]
	if len(all) == 1 {
		delete(m.incoming, index)
	}
	return st
}

func (m *memMachine) SnapshotIgnored(s *pb.Snapshot) {
	m.mu.Lock()
	defer m.mu.Unlock()
	index := base.Index(s.GetMetadata().GetIndex())
	m.dropLocked(index)
	m.ignored = append(m.ignored, index)
	m.changed.Broadcast()
}

func newMachine(t *testing.T) *memMachine {
	m := &memMachine{t: t, indexes: map[uint64]base.Index{}, incoming: map[base.Index][]memState{}}
	m.changed = sync.NewCond(&m.mu)
	return m
}

// FreeSpace implements SpaceReporter. Without a limit it reports plenty of space.
func (m *memMachine) FreeSpace() (bytes int64, plenty bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.space - 1, m.space == 0
}

// Weight implements SpaceReporter. Entries that start with "free" need no space.
func (m *memMachine) Weight(data []byte) int64 {
	if strings.HasPrefix(string(data), "free") {
		return 0
	}
	return int64(len(data))
}

func (m *memMachine) leave(space int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.space = space + 1
}

// ServeReads implements QuickMachine.
func (m *memMachine) ServeReads(id uint64, index base.Index) { m.ReadIndex(id, index) }

// Quick lets either goroutine apply every other entry.
func (m *memMachine) Quick(ents []*pb.Entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.block == nil && ents[0].GetIndex()%2 == 0
}

func (m *memMachine) Apply(ents []*pb.Entry, conf func(*pb.ConfChange) *pb.ConfState) error {
	if !m.applying.CompareAndSwap(false, true) {
		m.t.Error("two goroutines apply at the same time")
	}
	defer m.applying.Store(false)
	m.mu.Lock()
	block, reject, err := m.block, m.reject, m.err
	m.mu.Unlock()
	if block != nil {
		<-block
	}
	if err != nil {
		return err
	}
	for _, e := range ents {
		var cs *pb.ConfState
		if e.GetType() == pb.EntryConfChange {
			var cc pb.ConfChange
			if err := proto.Unmarshal(e.Data, &cc); err != nil {
				return err
			}
			if reject {
				cs = conf(nil)
			} else {
				cs = conf(&cc)
			}
		}
		m.mu.Lock()
		if n := len(m.applied); n > 0 && e.GetIndex() != m.applied[n-1].GetIndex()+1 {
			m.t.Errorf("entry %d was applied after entry %d, want consecutive indexes",
				e.GetIndex(), m.applied[n-1].GetIndex())
		}
		m.applied = append(m.applied, e)
		if cs != nil {
			m.conf = cs
		}
		if m.observe != nil {
			m.observe(e)
		}
		m.mu.Unlock()
	}
	m.mu.Lock()
	m.batches++
	m.changed.Broadcast()
	m.mu.Unlock()
	return nil
}

func (m *memMachine) LogFull() { m.full.Add(1) }

func (m *memMachine) Background() (bool, error) { return false, nil }

func (m *memMachine) ReadIndex(id uint64, index base.Index) {
	m.mu.Lock()
	m.indexes[id] = index
	if m.observeRead != nil {
		m.observeRead(id, index)
	}
	m.changed.Broadcast()
	m.mu.Unlock()
}

func (m *memMachine) StateChanged(st State) {
	m.mu.Lock()
	m.states = append(m.states, st)
	if m.observeState != nil {
		m.observeState(st)
	}
	m.changed.Broadcast()
	m.mu.Unlock()
}

func (m *memMachine) Failed(err error) {
	m.mu.Lock()
	if m.failure != nil {
		m.t.Error("Failed is called twice")
	}
	m.failure = err
	m.changed.Broadcast()
	m.mu.Unlock()
}

// data returns the data of the normal entries applied so far.
func (m *memMachine) data() (all []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range m.applied {
		if e.GetType() == pb.EntryNormal && len(e.Data) > 0 {
			all = append(all, string(e.Data))
		}
	}
	return all
}

// until waits until f returns true for the machine.
func (m *memMachine) until(what string, f func() bool) {
	m.t.Helper()
	late := time.AfterFunc(patience, func() {
		m.mu.Lock()
		m.changed.Broadcast()
		m.mu.Unlock()
	})
	defer late.Stop()
	deadline := time.Now().Add(patience)
	m.mu.Lock()
	defer m.mu.Unlock()
	for !f() {
		if time.Now().After(deadline) {
			m.t.Fatalf("timeout: waited for %s", what)
		}
		m.changed.Wait()
	}
}

func (m *memMachine) untilApplied(data string) {
	m.t.Helper()
	m.until(data, func() bool {
		for _, e := range m.applied {
			if string(e.Data) == data {
				return true
			}
		}
		return false
	})
}

// node is one replica and its dependencies.
type node struct {
	*Replica
	id      base.MemberID
	log     *memLog
	machine *memMachine
	clock   *fakeclock.Clock
	link    *transport
}

// transport is a Transport that passes messages to a function at once, and records the other calls.
type transport struct {
	send      func([]*pb.Message)
	unflushed atomic.Bool  // Send was called after the last Flush
	relieved  atomic.Int64 // number of calls to RelieveReaders
}

func (tr *transport) Send(ms []*pb.Message) {
	tr.unflushed.Store(true)
	tr.send(ms)
}

func (tr *transport) Flush()          { tr.unflushed.Store(false) }
func (tr *transport) RelieveReaders() { tr.relieved.Add(1) }

func newNode(t *testing.T, id base.MemberID, send func([]*pb.Message), adjust func(*Config)) *node {
	t.Helper()
	n := &node{id: id, log: &memLog{}, machine: newMachine(t), clock: fakeclock.New(time.Unix(0, 0))}
	n.build(t, send, adjust)
	return n
}

func (n *node) build(t *testing.T, send func([]*pb.Message), adjust func(*Config)) {
	t.Helper()
	if send == nil {
		send = func([]*pb.Message) {}
	}
	log := n.log
	promised := func(ms []*pb.Message) {
		for _, m := range ms {
			if !log.keeps(m) {
				t.Errorf("member %d sent what is not on its disk: %v", n.id, m)
			}
		}
		send(ms)
	}
	n.link = &transport{send: promised}
	cfg := Config{
		ID: n.id, Log: log, Machine: n.machine, Transport: n.link, Clock: n.clock, Logger: zap.NewNop(),
		Tick: 100 * time.Millisecond, ElectionTicks: 10, HeartbeatTicks: 1, PreVote: true,
	}
	if adjust != nil {
		adjust(&cfg)
	}
	var err error
	if n.Replica, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Stop)
}

// alone starts a replica that is the only voter.
func alone(t *testing.T) *node {
	n := newNode(t, 1, nil, func(c *Config) { c.Bootstrap = []Peer{{ID: 1}} })
	n.Start()
	n.machine.until("leadership", func() bool { return n.State().IsLeader })
	return n
}

// propose queues data. It returns a channel that receives the error if the proposal is rejected.
func propose(t *testing.T, r *Replica, data string) (*Proposal, chan error) {
	t.Helper()
	rejected := make(chan error, 1)
	p := &Proposal{Data: []byte(data), Rejected: func(err error) { rejected <- err }}
	must(t, r.Propose(p))
	return p, rejected
}

func await[T any](t *testing.T, c <-chan T, what string) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(patience):
		t.Fatalf("timeout: waited for %s", what)
	}
	return v
}
