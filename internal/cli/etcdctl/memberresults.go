package etcdctl

import (
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// JSON types for membership results with --hex. IDs are strings and are never omitted.

type hexHeaderJSON struct {
	ClusterID string `json:"cluster_id"`
	MemberID  string `json:"member_id"`
	Revision  int64  `json:"revision,omitempty"`
	RaftTerm  uint64 `json:"raft_term,omitempty"`
}

type hexMemberJSON struct {
	ID         string   `json:"ID"`
	Name       string   `json:"name,omitempty"`
	PeerURLs   []string `json:"peerURLs,omitempty"`
	ClientURLs []string `json:"clientURLs,omitempty"`
	IsLearner  bool     `json:"isLearner,omitempty"`
}

type hexMembersJSON struct {
	Header  hexHeaderJSON   `json:"header"`
	Member  *hexMemberJSON  `json:"member,omitempty"`
	Members []hexMemberJSON `json:"members"`
}

func hexMembers(h *pb.ResponseHeader, added *pb.Member, members []*pb.Member) hexMembersJSON {
	out := hexMembersJSON{
		Header: hexHeaderJSON{
			ClusterID: fmt.Sprintf("%x", h.GetClusterId()),
			MemberID:  fmt.Sprintf("%x", h.GetMemberId()),
			Revision:  h.GetRevision(),
			RaftTerm:  h.GetRaftTerm(),
		},
		Members: []hexMemberJSON{},
	}
	for _, m := range members {
		out.Members = append(out.Members, hexMember(m))
	}
	if added != nil {
		m := hexMember(added)
		out.Member = &m
	}
	return out
}

func hexMember(m *pb.Member) hexMemberJSON {
	return hexMemberJSON{
		ID: fmt.Sprintf("%x", m.ID), Name: m.Name,
		PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, IsLearner: m.IsLearner,
	}
}

type memberAddResult struct {
	resp     *clientv3.MemberAddResponse
	name     string // the new member's name, which the response does not include
	peerURLs string // as typed
}

func (a memberAddResult) value() any { return (*pb.MemberAddResponse)(a.resp) }
func (a memberAddResult) hexValue() any {
	return hexMembers(a.resp.Header, a.resp.Member, a.resp.Members)
}

// simple also prints the environment variables with which to start the new member.
func (a memberAddResult) simple(w *simpleWriter) {
	learner := ""
	if a.resp.Member.GetIsLearner() {
		learner = "as learner "
	}
	added := a.resp.Member.GetID()
	w.printf("Member %16x added %sto cluster %16x\n", added, learner, a.resp.Header.GetClusterId())

	var initial []string
	for _, m := range a.resp.Members {
		name := m.Name
		if m.ID == added {
			name = a.name
		}
		for _, url := range m.PeerURLs {
			initial = append(initial, name+"="+url)
		}
	}
	w.printf("\nETCD_NAME=%q\n", a.name)
	w.printf("ETCD_INITIAL_CLUSTER=%q\n", strings.Join(initial, ","))
	w.printf("ETCD_INITIAL_ADVERTISE_PEER_URLS=%q\n", a.peerURLs)
	w.printf("ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n")
}

// memberChangeResult is the result of member remove, update and promote.
type memberChangeResult struct {
	id   uint64
	done string // "removed from"
	resp interface {
		headed
		GetMembers() []*pb.Member
	}
}

func (a memberChangeResult) value() any { return a.resp }

func (a memberChangeResult) hexValue() any {
	return hexMembers(a.resp.GetHeader(), nil, a.resp.GetMembers())
}

func (a memberChangeResult) simple(w *simpleWriter) {
	w.printf("Member %16x %s cluster %16x\n", a.id, a.done, a.resp.GetHeader().GetClusterId())
}

type memberListResult struct{ resp *clientv3.MemberListResponse }

func (a memberListResult) value() any    { return (*pb.MemberListResponse)(a.resp) }
func (a memberListResult) hexValue() any { return hexMembers(a.resp.Header, nil, a.resp.Members) }

func (a memberListResult) table() (header []string, rows [][]string) {
	for _, m := range a.resp.Members {
		status := "started"
		if m.Name == "" {
			status = "unstarted"
		}
		rows = append(rows, []string{
			fmt.Sprintf("%x", m.ID), status, m.Name,
			strings.Join(m.PeerURLs, ","), strings.Join(m.ClientURLs, ","), fmt.Sprint(m.IsLearner),
		})
	}
	return []string{"ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"}, rows
}

func (a memberListResult) simple(w *simpleWriter) {
	_, rows := a.table()
	w.rows(rows)
}

func (a memberListResult) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	for _, m := range a.resp.Members {
		w.id("ID", m.ID)
		w.quoted("Name", m.Name)
		for _, url := range m.PeerURLs {
			w.quoted("PeerURL", url)
		}
		for _, url := range m.ClientURLs {
			w.quoted("ClientURL", url)
		}
		w.field("IsLearner", m.IsLearner)
		w.blank()
	}
}
