package replica

import (
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// durableCommit returns the commit index that survives a power cut.
func (l *memLog) durableCommit() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.synced.GetCommit()
}

func TestCommitNoticeCostsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFollower(t, &pb.Entry{Data: []byte("x")})
		f.hear(appendAfter(4, 4))
		f.wantSent("a commit notice")
		if !f.hasApplied("x") {
			t.Error("the entry is not applied after its commit notice, want it to be")
		}
		f.logq.mu.Lock()
		waiting := f.logq.later
		f.logq.mu.Unlock()
		if waiting.GetCommit() != 4 {
			t.Errorf("%v waits for the next write, want commit index 4, without waking the log goroutine", waiting)
		}

		f.hear(appendAfter(4, 4, &pb.Entry{}))
		f.wantSent("the next append", "MsgAppResp 5")
		if got := f.log.durableCommit(); got != 4 {
			t.Errorf("commit index on disk after the next append = %d, want 4", got)
		}
	})
}

// TestOnlyCommitNoticesGetNoResponse checks appends that resemble a notice. The follower has acknowledged entry 4.
func TestOnlyCommitNoticesGetNoResponse(t *testing.T) {
	type pass []*pb.Message
	inTerm3 := appendAfter(4, 4)
	inTerm3.Term = new(uint64(3))
	for name, c := range map[string]struct {
		passes []pass
		want   string
	}{
		"probe":                   {[]pass{{appendAfter(4, 3)}}, "MsgAppResp 4"},
		"repeated notice":         {[]pass{{appendAfter(4, 4)}, {appendAfter(4, 4)}}, "MsgAppResp 4"},
		"commit beyond the index": {[]pass{{appendAfter(4, 4)}, {appendAfter(4, 9)}}, "MsgAppResp 4"},
		"repeated append":         {[]pass{{appendAfter(3, 4, &pb.Entry{})}}, "MsgAppResp 4"},
		"probe and notice":        {[]pass{{appendAfter(4, 3), appendAfter(4, 4)}}, "MsgAppResp 4"},
		"notice and append":       {[]pass{{appendAfter(4, 4), appendAfter(4, 4, &pb.Entry{})}}, "MsgAppResp 5"},
		"append and notice":       {[]pass{{appendAfter(4, 3, &pb.Entry{}), appendAfter(4, 4)}}, "MsgAppResp 5"},
		"after a missing entry":   {[]pass{{appendAfter(5, 5)}}, "MsgAppResp 5"}, // a rejection
		"another term":            {[]pass{{inTerm3}}, "MsgAppResp 4"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startFollower(t, &pb.Entry{})
				for _, ms := range c.passes {
					f.hear(ms...)
					synctest.Wait()
				}
				f.wantSent(name, c.want)
			})
		})
	}
}

// TestNewTermDoesNotWait checks that a term is not left in the queue like a commit index, even without a response.
func TestNewTermDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFollower(t, &pb.Entry{})
		f.hear(message(pb.MsgHeartbeat, 3, 3))
		synctest.Wait()
		f.log.set(func(l *memLog) {
			if got := l.synced.GetTerm(); got != 3 {
				t.Errorf("term on disk after a heartbeat of term 3 = %d, want 3", got)
			}
		})
	})
}

func TestCommitIndexIsDurableForOnLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFollower(t, &pb.Entry{})
		f.hear(appendAfter(4, 4))
		must(t, f.OnLog(func() error {
			if got := f.log.durableCommit(); got != 4 {
				t.Errorf("commit index on disk in OnLog = %d, want 4", got)
			}
			return nil
		}))
	})
}

func TestCommitIndexIsDurableForConfChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data, err := proto.Marshal(addMember(pb.ConfChangeRemoveNode, 3))
		must(t, err)
		f := startFollower(t, &pb.Entry{Type: pb.EntryConfChange.Enum(), Data: data})
		durable := make(chan uint64, 1)
		f.onCallback(func() { durable <- f.log.durableCommit() })
		f.hear(appendAfter(4, 4))
		if got := await(t, durable, "the change to be applied"); got != 4 {
			t.Errorf("commit index on disk while the change is applied = %d, want 4", got)
		}
	})
}

// TestLostAcknowledgmentIsRepeated checks that the leader learns of a follower's progress without a further write,
// although the acknowledgment was lost and the commit notice got no response.
func TestLostAcknowledgmentIsRepeated(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	c.proposeUntil(l, "first", c.nodes...)
	f := c.others(l)[0]
	c.setFilter(func(m *pb.Message) bool { return m.GetType() != pb.MsgAppResp || m.GetFrom() != uint64(f.id) })
	c.proposeUntil(l, "second", c.nodes...)
	c.setFilter(nil)
	c.tickUntil("the leader to learn that the follower has the entry", func() bool {
		match := make(chan uint64, 1)
		c.leader().Do(func(rn *raft.RawNode) { match <- rn.Status().Progress[uint64(f.id)].Match })
		return await(t, match, "the leader's status") >= uint64(f.Applied())
	})
}
