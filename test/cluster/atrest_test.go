package cluster

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/testing/consistency"
)

// compareMembers waits until all members have the same state, and records each member's state. If the members
// never converge, consistency.CheckEnd reports the details.
func (c *cluster) compareMembers(rec *consistency.Record, problem func(string, ...any)) {
	err := c.eventually(func(ctx context.Context) error {
		var ends []consistency.MemberEnd
		for _, m := range c.present() {
			e, err := c.stateOf(ctx, m, rec.FinalRev)
			if err != nil {
				return fmt.Errorf("%s: %w", m.name, err)
			}
			ends = append(ends, e)
		}
		rec.End.Members = ends
		for _, e := range ends[1:] {
			e.Name = ends[0].Name
			if e != ends[0] {
				return errors.New("the members differ after the end of the load")
			}
		}
		return nil
	})
	if err != nil {
		problem("after the end of the load: %v", err)
	}
}

// stateOf returns the state of one member.
func (c *cluster) stateOf(ctx context.Context, m *member, rev int64) (consistency.MemberEnd, error) {
	e := consistency.MemberEnd{Name: m.name}
	cli := c.client(m)
	defer cli.Close()
	// clientv3.Maintenance would dial the endpoint by itself.
	conn := cli.ActiveConnection()
	maintenance := pb.NewMaintenanceClient(conn)
	hash, err := maintenance.HashKV(ctx, &pb.HashKVRequest{Revision: rev})
	if err != nil {
		return e, fmt.Errorf("HashKV: %w", err)
	}
	e.Hash, e.HashRevision, e.CompactRevision = hash.Hash, hash.HashRevision, hash.CompactRevision
	list, err := cli.MemberList(ctx)
	if err != nil {
		return e, fmt.Errorf("MemberList: %w", err)
	}
	e.MemberList = listText(list)
	status, err := maintenance.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return e, fmt.Errorf("Status: %w", err)
	}
	e.RaftIndex, e.RaftAppliedTo, e.RaftTerm = status.RaftIndex, status.RaftAppliedIndex, status.RaftTerm
	return e, nil
}

func listText(list *clientv3.MemberListResponse) string {
	var lines []string
	for _, m := range list.Members {
		lines = append(lines, fmt.Sprintf("%x %s %v %v %v", m.ID, m.Name, m.PeerURLs, m.ClientURLs, m.IsLearner))
	}
	sort.Strings(lines)
	return strings.Join(lines, "; ")
}
