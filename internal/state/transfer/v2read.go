package transfer

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/state/membership"
	"keelson/internal/storage/etcddb"
)

// V2KeysWarning is logged when etcd's v2 store contains keys written by clients.
const V2KeysWarning = "clients have written keys with etcd's v2 API; Keelson does not store v2 keys, and an etcd " +
	"member loses them when it receives a snapshot from Keelson, so copy them to the v3 API before you migrate " +
	"more members"

// ReadV2Store reads the membership and the cluster version from a dump of etcd's v2 store, and adds them to the
// given store. The dump is the Data field of a raft snapshot. The hasKeys result reports whether clients have
// stored v2 keys.
func ReadV2Store(dump []byte, members *membership.Store) (hasKeys bool, err error) {
	var store struct {
		Root struct {
			Children struct {
				Cluster v2Node                                 `json:"0"`
				Keys    struct{ Children map[string]struct{} } `json:"1"`
			}
		}
	}
	if err := json.Unmarshal(dump, &store); err != nil {
		return false, fmt.Errorf("v2 store: %w", err)
	}
	cluster := &store.Root.Children.Cluster
	for name, node := range cluster.child("members").Children {
		m, err := readV2Member(name, node)
		if err != nil {
			return false, fmt.Errorf("v2 store: member %q: %w", name, err)
		}
		members.Apply(pb.ConfChangeAddNode, membership.Change{Member: m})
	}
	for name := range cluster.child("removed_members").Children {
		id, err := strconv.ParseUint(name, 16, 64)
		if err != nil {
			return false, fmt.Errorf("v2 store: removed member: %w", err)
		}
		members.Apply(pb.ConfChangeRemoveNode, membership.Change{Member: membership.Member{ID: base.MemberID(id)}})
	}
	members.SetVersion(cluster.child("version").Value)
	return len(store.Root.Children.Keys.Children) > 0, nil
}

// child returns the named child of n, or an empty node if there is none. The receiver may be nil.
func (n *v2Node) child(name string) *v2Node {
	if n == nil || n.Children[name] == nil {
		return &v2Node{}
	}
	return n.Children[name]
}

func readV2Member(name string, node *v2Node) (m membership.Member, err error) {
	id, err := strconv.ParseUint(name, 16, 64)
	if err != nil {
		return m, err
	}
	if err := json.Unmarshal([]byte(node.child("raftAttributes").Value), &m); err != nil {
		return m, err
	}
	if attributes := node.child("attributes").Value; attributes != "" { // missing until the member has started
		err = json.Unmarshal([]byte(attributes), &m)
	}
	m.ID = base.MemberID(id)
	return m, err
}

// CorrectMembers updates the membership in a database with the membership that etcd actually uses.
//
// etcd 3.5 takes the membership from its v2 store and keeps only an unreliable copy in the
// database: many releases store a member once and then miss its attributes, new peer URLs and
// promotion, and a restore with etcd 3.4 leaves the old cluster's members there. Members that only
// the database has are kept here, for membership.Store.Follow to remove.
func CorrectMembers(c *etcddb.Content, actual *membership.Store) error {
	listed := map[base.MemberID][]byte{}
	for _, m := range c.Members {
		listed[m.ID] = m.JSON
	}
	for _, m := range actual.All() {
		var old membership.Member
		if m.Name == "" && json.Unmarshal(listed[m.ID], &old) == nil {
			m.Name = old.Name // the v2 store lacks the name of a member that has not started yet
		}
		b, err := json.Marshal(m)
		if err != nil {
			return err
		}
		listed[m.ID] = b
	}
	c.Members = nil
	for _, id := range slices.Sorted(maps.Keys(listed)) {
		c.Members = append(c.Members, etcddb.Member{ID: id, JSON: listed[id]})
	}
	c.Removed = slices.DeleteFunc(slices.Concat(c.Removed, actual.Removed()), func(id base.MemberID) bool {
		_, isMember := actual.Get(id)
		return isMember
	})
	if v := actual.Version(); v != "" {
		c.ClusterVersion = v
	}
	return nil
}

// correctFromMessage corrects a received database with the v2 store in the snapshot message.
func (b *builder) correctFromMessage(c *etcddb.Content, m *pb.Message) error {
	dump := m.GetSnapshot().GetData()
	if len(dump) == 0 {
		return nil
	}
	members := membership.NewStore(0)
	hasKeys, err := ReadV2Store(dump, members)
	if err != nil {
		return err
	}
	if hasKeys {
		b.o.Logger.Warn(V2KeysWarning)
	}
	return CorrectMembers(c, members)
}
