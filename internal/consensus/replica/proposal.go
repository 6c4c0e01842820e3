package replica

import (
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// Proposal is the data of a normal entry, or a configuration change. Set Data or Conf.
type Proposal struct {
	Data []byte
	Conf *pb.ConfChange
	// Term, if not zero, is the only term in which the proposal is valid. Unless this member is the leader
	// of that term, the proposal is rejected with ErrDropped. Such a proposal is never forwarded and never
	// waits for a leader.
	Term base.Term
	// Rejected is called at most once, when it is certain that the proposal will not be in the log.
	// The raft lock is held. It must not block.
	Rejected func(error)

	state atomic.Int32
	entry pb.Entry // the entry that holds Data
}

const (
	proposalWaiting int32 = iota
	proposalTaken         // given to raft; it may or may not be committed
	proposalCopied        // like proposalTaken, but raft has made a copy
	proposalWithdrawn
)

// Copied reports whether raft has copied the proposal, so that the caller may reuse Data. Only a leader
// makes the copy, and it does so before the entry is applied. A follower sends Data without copying it.
func (p *Proposal) Copied() bool { return p.state.Load() == proposalCopied }

// Reset prepares a copied proposal for new Data.
func (p *Proposal) Reset() {
	p.Data, p.Conf, p.Term, p.entry.Data = nil, nil, 0, nil
	p.state.Store(proposalWaiting)
}

// Withdraw takes back a proposal that raft does not have yet, for example because there is no
// leader. If it returns true the proposal will never be in the log.
func (p *Proposal) Withdraw() bool {
	return p.state.CompareAndSwap(proposalWaiting, proposalWithdrawn)
}

func (p *Proposal) take() bool {
	return p.state.CompareAndSwap(proposalWaiting, proposalTaken)
}

func (p *Proposal) reject(err error) {
	if p.Rejected != nil {
		p.Rejected(err)
	}
}
