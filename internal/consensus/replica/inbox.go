package replica

import (
	"slices"
	"sync"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// inbox collects all input for raft until the next pass, which takes the whole content as one batch.
type inbox struct {
	wake chan struct{} // wakes the loop; holds one token

	mu           sync.Mutex
	in           batch
	pendingBytes int  // size of the proposals that are queued or held
	received     load // the messages in in.messages that are neither controls nor proposals
	controls     int  // number of messages without entries; see putMessage
	forwarded    load // other members' proposals, in in.messages or in Replica.forwarded
	closed       bool
}

// load is the number and the size of some messages.
type load struct{ messages, bytes int }

func (l *load) add(bytes int) {
	l.messages++
	l.bytes += bytes
}

// tryAdd adds a message if that stays within the limits of c, and reports whether it did. The first message may
// have any size.
func (l *load) tryAdd(bytes int, c *Config) bool {
	if l.messages >= c.MaxReceivedMessages || l.messages > 0 && l.bytes+bytes > c.MaxReceivedBytes {
		return false
	}
	l.add(bytes)
	return true
}

// batch is the content of an inbox.
type batch struct {
	proposals []*Proposal
	messages  []*pb.Message // from peers
	acks      []*pb.Message // responses of the log and apply goroutines
	reads     []uint64
	calls     []func(*raft.RawNode)

	unreachable []base.MemberID // without duplicates
}

func newInbox() *inbox { return &inbox{wake: make(chan struct{}, 1)} }

// put calls the add function with the lock held and wakes the loop. It returns false if the inbox is closed.
func (m *inbox) put(add func(*batch)) bool {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		return false
	}
	add(&m.in)
	m.mu.Unlock()
	m.signal()
	return true
}

// putProposal adds a proposal if the pending bytes stay within the given limit. It does not wake the loop.
func (m *inbox) putProposal(p *Proposal, limit int) error {
	m.mu.Lock()
	switch {
	case m.closed:
		m.mu.Unlock()
		return ErrStopped
	case m.pendingBytes > 0 && m.pendingBytes+len(p.Data) > limit:
		m.mu.Unlock()
		return ErrBusy
	}
	m.pendingBytes += len(p.Data)
	m.in.proposals = append(m.in.proposals, p)
	m.mu.Unlock()
	return nil
}

// putMessage adds a peer's message, within the limits of c. Messages without entries (votes,
// heartbeats, acknowledgments) are counted separately, so that a flood of entries cannot displace
// a leader's heartbeat. So are proposals, which count until releaseForwarded is called. It does not wake the loop.
func (m *inbox) putMessage(msg *pb.Message, c *Config) bool {
	control := len(msg.Entries) == 0 && msg.Snapshot == nil && len(msg.Context) <= maxControlContext
	bytes := 0
	if !control {
		bytes = messageBytes(msg)
	}
	m.mu.Lock()
	ok := false
	switch {
	case m.closed:
	case control:
		ok = m.controls < c.MaxReceivedMessages
	case msg.GetType() == pb.MsgProp:
		ok = m.forwarded.tryAdd(bytes, c)
	default:
		ok = m.received.tryAdd(bytes, c)
	}
	if !ok {
		m.mu.Unlock()
		return false
	}
	if control {
		m.controls++
	}
	m.in.messages = append(m.in.messages, msg)
	m.mu.Unlock()
	return true
}

// maxControlContext is enough for "CampaignTransfer", which raft sends with votes.
const maxControlContext = 64

// putAcks adds acknowledgments from local storage. It does not wake the loop.
func (m *inbox) putAcks(acks []*pb.Message) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return false
	}
	m.in.acks = append(m.in.acks, acks...)
	return true
}

// putRead adds a request for a read index. It does not wake the loop.
func (m *inbox) putRead(id uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.closed {
		m.in.reads = append(m.in.reads, id)
	}
}

// putUnreachable records that messages to the given member were lost. Each member is listed at most once.
func (m *inbox) putUnreachable(id base.MemberID) {
	m.put(func(in *batch) {
		if !slices.Contains(in.unreachable, id) {
			in.unreachable = append(in.unreachable, id)
		}
	})
}

func (m *inbox) signal() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// drain removes and returns the inbox's content. It reuses the slices of the previous batch, which the caller
// passes in.
func (m *inbox) drain(last batch) batch {
	clear(last.proposals)
	clear(last.messages)
	clear(last.acks)
	clear(last.calls)
	m.mu.Lock()
	out := m.in
	m.in = batch{
		proposals: last.proposals[:0], messages: last.messages[:0],
		acks: last.acks[:0], reads: last.reads[:0], calls: last.calls[:0],
		unreachable: last.unreachable[:0],
	}
	m.received, m.controls = load{}, 0
	m.mu.Unlock()
	return out
}

// release subtracts the bytes of proposals that are neither queued nor held any more.
func (m *inbox) release(bytes int) {
	m.mu.Lock()
	m.pendingBytes -= bytes
	m.mu.Unlock()
}

// releaseForwarded subtracts forwarded proposals that do not wait anymore.
func (m *inbox) releaseForwarded(l load) {
	m.mu.Lock()
	m.forwarded.messages -= l.messages
	m.forwarded.bytes -= l.bytes
	m.mu.Unlock()
}

// chargeForwarded counts a forwarded proposal that has to wait again, whatever the limits.
func (m *inbox) chargeForwarded(msg *pb.Message) {
	m.mu.Lock()
	m.forwarded.add(messageBytes(msg))
	m.mu.Unlock()
}

// close closes the inbox and returns its remaining content. Nothing is accepted afterwards.
func (m *inbox) close() batch {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	return m.drain(batch{})
}
