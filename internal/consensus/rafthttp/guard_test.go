package rafthttp

import (
	"sync/atomic"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base/lifecycle"
)

// touchyRaft panics when it receives a message with commit index 1.
type touchyRaft struct{ Raft }

func (r touchyRaft) Step(m *pb.Message) bool {
	if m.GetCommit() == 1 {
		panic("a hostile message")
	}
	return r.Raft.Step(m)
}

func (r touchyRaft) Queue(m *pb.Message) bool { return r.Step(m) }

func TestStreamIsDialedAgainAfterPanic(t *testing.T) {
	var panics atomic.Int64
	sender := newNode(t, 1, nil)
	receiver := newNode(t, 2, func(c *Config) {
		c.Raft = touchyRaft{c.Raft}
		c.Guard = &lifecycle.Guard{Logger: zap.NewNop(), Count: func() { panics.Add(1) }}
	})
	meet(t, sender, receiver)
	const established = "established TCP streaming connection with remote peer"
	dials := func() int { return receiver.logs.FilterMessage(established).Len() }
	eventually(t, "both stream readers", func() bool { return dials() >= 2 })

	sender.Send([]*pb.Message{heartbeat(1, 2, 1)})
	eventually(t, "the panic to be counted", func() bool { return panics.Load() > 0 })
	eventually(t, "a new stream", func() bool { return dials() > 2 })
}
