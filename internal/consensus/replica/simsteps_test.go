package replica

import (
	"fmt"
	"runtime"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// step triggers one random event on a random member or link.
func (s *sim) step() {
	n := s.nodes[s.rnd.IntN(len(s.nodes))]
	switch p := s.rnd.IntN(1000); {
	case p < 700:
		for range 1 + s.rnd.IntN(20) {
			s.deliver(true)
		}
	case p < 860:
		n.clock.Advance(100 * time.Millisecond)
	case p < 940:
		s.propose(n)
	case p < 955:
		s.read(n)
	case p < 962:
		s.cutOrHeal()
	case p < 968:
		s.crashOrStart(n)
	case p < 982:
		s.checkpoint(n)
	case p < 986:
		n.TransferLeader(base.MemberID(1 + s.rnd.IntN(5)))
	case p < 994:
		s.changeConf()
	case p < 997 && n.stall == nil && n.up:
		n.stall = make(chan struct{})
		n.log.set(func(l *memLog) { l.stall = n.stall })
	case p < 999:
		s.unstall(n)
	case n.up: // between Install and its record in the log
		n.log.set(func(l *memLog) { l.snapErr = errCrash })
	}
	switch s.rnd.IntN(8) {
	case 0:
		if n.up {
			n.settle(s.t)
		}
	case 1, 2:
		runtime.Gosched()
	}
}

func (s *sim) unstall(n *simNode) {
	if n.stall == nil {
		return
	}
	n.log.set(func(l *memLog) { l.stall = nil })
	close(n.stall)
	n.stall = nil
}

func (s *sim) propose(n *simNode) {
	for range 1 + s.rnd.IntN(5) {
		s.next++
		data := fmt.Sprintf("%d at %d %0*d", s.next, n.id, s.rnd.IntN(100), 0)
		_ = n.Propose(&Proposal{Data: []byte(data)}) // a stopped replica returns an error
	}
}

func (s *sim) read(n *simNode) {
	s.next++
	s.mu.Lock()
	s.asked[uint64(s.next)] = s.top
	s.mu.Unlock()
	n.ReadIndex(uint64(s.next))
}

func (s *sim) cutOrHeal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch s.rnd.IntN(3) {
	case 0:
		clear(s.cut)
	case 1: // one link, in one direction
		s.cut[[2]base.MemberID{base.MemberID(1 + s.rnd.IntN(5)), base.MemberID(1 + s.rnd.IntN(5))}] = true
	default:
		alone := base.MemberID(1 + s.rnd.IntN(5))
		for id := base.MemberID(1); id <= 5; id++ {
			s.cut[[2]base.MemberID{alone, id}], s.cut[[2]base.MemberID{id, alone}] = true, true
		}
	}
}

func (s *sim) crashOrStart(n *simNode) {
	switch {
	case n.up && s.rnd.IntN(3) == 0:
		s.crash(n, s.rnd.IntN(2) == 0)
	case !n.up:
		s.start(n, n.machine.checkpoint)
	}
}

// checkpoint stores a state and removes most of the log before it.
func (s *sim) checkpoint(n *simNode) {
	if !n.up {
		return
	}
	keep := base.Index(s.rnd.IntN(20))
	r, m, log := n.Replica, n.machine, n.log
	n.tasks.Go(func() {
		m.mu.Lock()
		st := memState{append([]*pb.Entry(nil), m.applied...), m.conf}
		m.checkpoint = st
		m.mu.Unlock()
		if st.index() <= keep || st.conf == nil {
			return
		}
		if r.OnLog(func() error { return log.SaveSnapshot(st.index(), st.term(), st.conf) }) != nil {
			return
		}
		first := st.index() - keep
		if r.Compact(first) == nil {
			log.release(first)
		}
	})
}

// changeConf proposes the next planned change to the leader.
func (s *sim) changeConf() {
	for len(s.plan) > 0 && s.inEffect(s.plan[0]) {
		s.plan = s.plan[1:]
	}
	if len(s.plan) == 0 {
		return
	}
	for _, n := range s.nodes {
		if n.up && n.State().IsLeader {
			_ = n.Propose(&Proposal{Conf: s.plan[0]})
		}
	}
}

// inEffect reports whether a remaining member has applied the change.
func (s *sim) inEffect(cc *pb.ConfChange) bool {
	conf := s.conf()
	votes := slices.Contains(conf.GetVoters(), cc.GetNodeId())
	switch cc.GetType() {
	case pb.ConfChangeRemoveNode:
		return len(conf.GetVoters()) > 0 && !votes
	case pb.ConfChangeAddLearnerNode:
		return votes || slices.Contains(conf.GetLearners(), cc.GetNodeId())
	}
	return votes
}

// conf returns the configuration of the member that has applied the most entries.
func (s *sim) conf() (conf *pb.ConfState) {
	var top base.Index
	for _, n := range s.nodes {
		if st := n.machine.capture(); st.index() >= top {
			top, conf = st.index(), st.conf
		}
	}
	return conf
}
