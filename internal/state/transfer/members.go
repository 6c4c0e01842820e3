package transfer

import (
	"encoding/json"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/state/membership"
	"keelson/internal/storage/etcddb"
)

// importMembers reads the membership from a database.
func importMembers(s *stores, c *etcddb.Content) error {
	for _, m := range c.Members {
		var ch membership.Change
		if err := json.Unmarshal(m.JSON, &ch.Member); err != nil {
			return fmt.Errorf("member %s: %w", m.ID, err)
		}
		if ch.ID != m.ID {
			return fmt.Errorf("the record of member %s contains the ID %s", m.ID, ch.ID)
		}
		s.members.Apply(pb.ConfChangeAddNode, ch)
	}
	for _, id := range c.Removed { // a removed ID stays removed, even if etcd lists it again
		s.members.Apply(pb.ConfChangeRemoveNode, membership.Change{Member: membership.Member{ID: id}})
	}
	s.members.SetVersion(c.ClusterVersion)
	if c.Downgrade != nil {
		var d membership.Downgrade
		if err := json.Unmarshal(c.Downgrade, &d); err != nil {
			return fmt.Errorf("downgrade: %w", err)
		}
		s.members.SetDowngrade(d)
	}
	return nil
}
