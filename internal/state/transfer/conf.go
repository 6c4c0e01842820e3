package transfer

import (
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// sameConf compares configurations as sets, regardless of the order of members. A missing field
// equals false.
func sameConf(a, b *pb.ConfState) bool {
	return sameIDs(a.GetVoters(), b.GetVoters()) && sameIDs(a.GetLearners(), b.GetLearners()) &&
		sameIDs(a.GetVotersOutgoing(), b.GetVotersOutgoing()) && sameIDs(a.GetLearnersNext(), b.GetLearnersNext()) &&
		a.GetAutoLeave() == b.GetAutoLeave()
}

func sameIDs(a, b []uint64) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

func confText(c *pb.ConfState) string {
	return fmt.Sprintf("voters %x, learners %x", c.GetVoters(), c.GetLearners())
}
