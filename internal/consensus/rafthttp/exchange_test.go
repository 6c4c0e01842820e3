package rafthttp

import (
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// TestStreamsKeepOrder has three members send each other both kinds of message. All messages must
// arrive, in order within each stream.
func TestStreamsKeepOrder(t *testing.T) {
	nodes := []*node{newNode(t, 1, nil), newNode(t, 2, nil), newNode(t, 3, nil)}
	meet(t, nodes...)
	const rounds = 500
	sent := map[base.MemberID]map[base.MemberID][]*pb.Message{}
	for _, n := range nodes {
		sent[n.id] = map[base.MemberID][]*pb.Message{}
		for _, o := range nodes {
			if n == o {
				continue
			}
			var all []*pb.Message
			for i := range uint64(rounds) {
				all = append(all, appendMessage(n.id, o.id, i, 2, 2, i, fmt.Sprint("entry ", i)), heartbeat(n.id, o.id, i))
			}
			sent[n.id][o.id] = all
			for batch := range slices.Chunk(all, 7) {
				n.Send(batch)
			}
		}
	}
	for _, n := range nodes {
		n.raft.until(t, "all messages", func() bool { return len(n.raft.got) == 2*2*rounds })
		for from, to := range sent {
			for _, kind := range []pb.MessageType{pb.MsgApp, pb.MsgHeartbeat} {
				of := func(ms []*pb.Message) (some []*pb.Message) {
					for _, m := range ms {
						if m.GetFrom() == uint64(from) && m.GetType() == kind {
							some = append(some, m)
						}
					}
					return some
				}
				wantMessages(t, of(n.raft.got), of(to[n.id]))
			}
		}
		if len(n.raft.unreachable) > 0 {
			t.Errorf("member %v reported %v as unreachable, want none", n.id, n.raft.unreachable)
		}
		eventually(t, "bytes in the metrics", func() bool { return n.stats.get("sent") > 0 && n.stats.get("received") > 0 })
	}
}
