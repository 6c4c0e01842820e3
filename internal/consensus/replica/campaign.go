package replica

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

// A follower that hears nothing from its leader waits for a random time between one and two
// election timeouts before it campaigns. The random part keeps several followers from campaigning
// at once. It is not needed if the connection to the leader is lost too, as after a crash. Then the
// voters campaign in the order of their IDs, one tick apart:
//
//	ticks since the last message of the leader    election timeout + 1   + 2   + 3 ...
//	campaigns                                     first voter            second  third
//
// The additional tick allows for the other members' clocks, which may be one tick behind: they would
// reject the vote before their own election timeout. A member that cannot win causes only a round of
// pre-votes.

// absence tracks how long a follower has gone without hearing from its leader.
type absence struct {
	ticks      int  // ticks since the leader's last message
	campaigned bool // this member has already campaigned during this absence
}

// heard resets r.absence if m is a message that only a leader sends and comes from the current leader.
func (r *Replica) heard(m *pb.Message) {
	switch m.GetType() {
	case pb.MsgApp, pb.MsgHeartbeat, pb.MsgSnap:
		if m.GetFrom() == uint64(r.state.Leader) {
			r.absence, r.unheard = absence{}, 0
		}
	}
}

// watchLeader updates the result of LeaderIsSilent. It runs on each tick, even if the member cannot campaign.
func (r *Replica) watchLeader() {
	r.unheard++
	if r.state.Leader == 0 || r.state.IsLeader {
		r.unheard = 0
	}
	r.leaderIsSilent.Store(r.unheard > 2*r.cfg.ElectionTicks)
}

// LeaderIsSilent reports whether the leader in State has sent nothing for two election timeouts. A member forgets its
// leader only when it campaigns, so a learner goes on naming a leader that is long gone, as in etcd.
func (r *Replica) LeaderIsSilent() bool { return r.leaderIsSilent.Load() }

// campaignIfLeaderLost campaigns if the leader is lost and the voters with lower IDs have had their
// chance. It runs on each tick.
func (r *Replica) campaignIfLeaderLost() {
	lead := r.state.Leader
	if lead == 0 || r.state.IsLeader || r.cfg.Connected == nil {
		r.absence = absence{}
		return
	}
	r.absence.ticks++
	if r.absence.campaigned || r.absence.ticks <= r.cfg.ElectionTicks || r.cfg.Connected(lead) {
		return
	}
	voters := slices.Sorted(slices.Values(r.conf.GetVoters()))
	voters = slices.DeleteFunc(voters, func(id uint64) bool { return id == uint64(lead) })
	rank := slices.Index(voters, uint64(r.cfg.ID))
	if rank < 0 || r.absence.ticks <= r.cfg.ElectionTicks+rank {
		return
	}
	r.absence.campaigned = true
	r.log.Info(
		"the leader is gone; campaigning",
		zap.Stringer("leader", lead),
		zap.Int("ticks-without-it", r.absence.ticks),
	)
	if err := r.rn.Campaign(); err != nil {
		r.log.Warn("failed to campaign", zap.Error(err))
	}
}
