package transfer

import (
	"encoding/json"
	"fmt"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

// etcd's snapshot messages also carry the membership as a dump of its v2 store. Version 3.7
// writes it and does not read it; 3.6 exits if it cannot be read; 3.5 takes its members and the
// cluster version from it.
//
//	/0/members/<id>/raftAttributes, attributes    /0/removed_members/<id>
//	/0/version                                    /1
const (
	v2History  = 1000 // slots of the event history, all empty
	v2Capacity = v2History
)

// v2Node is a directory with children, or a leaf.
type v2Node struct {
	Path          string
	CreatedIndex  uint64
	ModifiedIndex uint64
	ExpireTime    string
	Value         string
	Children      map[string]*v2Node
}

const v2Never = "0001-01-01T00:00:00Z"

func (n *v2Node) dir(name string) *v2Node {
	path := n.Path + "/" + name
	if n.Path == "/" {
		path = "/" + name
	}
	c := &v2Node{Path: path, ExpireTime: v2Never, Children: map[string]*v2Node{}}
	n.Children[name] = c
	return c
}

func (n *v2Node) leaf(name, value string) {
	c := n.dir(name)
	c.Children, c.Value = nil, value
}

// MembershipData returns the Data of the snapshot message for a snapshot in FormatDB. etcd 3.5 and
// 3.6 need it.
func MembershipData(s *State) ([]byte, error) {
	st, err := readSections(&s.Checkpoint)
	if err != nil {
		return nil, fmt.Errorf("membership for etcd: %w", err)
	}
	b, err := v2Dump(st.members)
	if err != nil {
		return nil, fmt.Errorf("membership for etcd: %w", err)
	}
	return b, nil
}

func v2Dump(ms *membership.Store) ([]byte, error) {
	root := &v2Node{Path: "/", ExpireTime: v2Never, Children: map[string]*v2Node{}}
	zero := root.dir("0")
	root.dir("1")
	members := zero.dir("members")
	for _, m := range ms.All() {
		if err := v2Member(members.dir(m.ID.String()), m); err != nil {
			return nil, err
		}
	}
	if removed := ms.Removed(); len(removed) > 0 {
		dir := zero.dir("removed_members")
		for _, id := range removed {
			dir.leaf(base.MemberID(id).String(), "")
		}
	}
	if v := ms.Version(); v != "" {
		zero.leaf("version", v)
	}
	return json.Marshal(map[string]any{
		"Root": root,
		"WatcherHub": map[string]any{"EventHistory": map[string]any{
			"Queue": map[string]any{
				"Events": make([]*struct{}, v2History), "Size": 0, "Front": 0, "Back": 0, "Capacity": v2Capacity,
			},
			"StartIndex": 0, "LastIndex": 0,
		}},
		"CurrentIndex":   0,
		"Stats":          map[string]int{},
		"CurrentVersion": 2,
	})
}

func v2Member(dir *v2Node, m membership.Member) error {
	raft, err := json.Marshal(struct {
		PeerURLs  []string `json:"peerURLs"`
		IsLearner bool     `json:"isLearner,omitempty"`
	}{m.PeerURLs, m.IsLearner})
	if err != nil {
		return err
	}
	dir.leaf("raftAttributes", string(raft))
	if len(m.ClientURLs) == 0 {
		return nil
	}
	attributes, err := json.Marshal(struct {
		Name       string   `json:"name,omitempty"`
		ClientURLs []string `json:"clientURLs,omitempty"`
	}{m.Name, m.ClientURLs})
	if err != nil {
		return err
	}
	dir.leaf("attributes", string(attributes))
	return nil
}
