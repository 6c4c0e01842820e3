package replica

import (
	"bytes"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// follower is member 1 of three, in a synctest bubble. The test plays member 2, the leader of term 2.
type follower struct {
	*node
	t *testing.T

	mu   sync.Mutex
	sent []string // since the last call of wantSent
}

// newFollower returns a follower that has not been started. Its log will begin with three committed entries of term 1.
func newFollower(t *testing.T) *follower {
	f := &follower{t: t}
	f.node = newNode(t, 1, func(ms []*pb.Message) {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, m := range ms {
			f.sent = append(f.sent, fmt.Sprint(m.GetType(), " ", m.GetIndex()))
		}
	}, func(c *Config) { c.Bootstrap = []Peer{{ID: 1}, {ID: 2}, {ID: 3}} })
	return f
}

// startFollower returns a follower that has stored and acknowledged e as entry 4, which is not committed yet.
func startFollower(t *testing.T, e *pb.Entry) *follower {
	t.Helper()
	f := newFollower(t)
	f.Start()
	synctest.Wait()
	f.hear(appendAfter(3, 3, e))
	f.wantSent("an append", "MsgAppResp 4")
	return f
}

// appendAfter returns the leader's MsgApp with entries that follow the given index. It sets their indexes and terms.
func appendAfter(index, commit uint64, ents ...*pb.Entry) *pb.Message {
	m := message(pb.MsgApp, 2, 2)
	m.Index, m.Commit, m.LogTerm, m.Entries = &index, &commit, new(uint64(2)), ents
	if index <= 3 {
		m.LogTerm = new(uint64(1))
	}
	for i, e := range ents {
		e.Index, e.Term = new(index+1+uint64(i)), m.Term
	}
	return m
}

// readIndexResponse returns the leader's response to a request for a read index.
func readIndexResponse(id, index uint64) *pb.Message {
	m := message(pb.MsgReadIndexResp, 2, 2)
	m.Index, m.Entries = &index, []*pb.Entry{{Data: encodeReadID(id)}}
	return m
}

// hear has the follower process messages in one pass, as the reader of a stream does.
func (f *follower) hear(ms ...*pb.Message) {
	for _, m := range ms {
		if !f.QueueMessage(m) {
			f.t.Errorf("QueueMessage(%v) = false, want true", m)
		}
	}
	f.Process()
}

// wantSent waits until the follower is idle, and checks that it has sent and flushed exactly the given messages.
func (f *follower) wantSent(after string, want ...string) {
	f.t.Helper()
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.sent, want) {
		f.t.Fatalf("after %s: the follower sent %q, want %q", after, f.sent, want)
	}
	if f.link.unflushed.Load() {
		f.t.Fatalf("after %s: the last call of the transport was Send, want Flush", after)
	}
	f.sent = nil
}

// onCallback has the machine call do whenever it applies an entry or receives a read index.
func (f *follower) onCallback(do func()) {
	f.machine.mu.Lock()
	defer f.machine.mu.Unlock()
	f.machine.observe = func(*pb.Entry) { do() }
	f.machine.observeRead = func(uint64, base.Index) { do() }
}

// TestEverySendIsFlushed has each kind of goroutine be the last one to send a message.
func TestEverySendIsFlushed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFollower(t, &pb.Entry{})
		f.hear(message(pb.MsgHeartbeat, 2, 2))
		f.wantSent("a pass of a stream's reader", "MsgHeartbeatResp 0")
		f.Receive(message(pb.MsgHeartbeat, 2, 2))
		f.wantSent("a pass of the loop", "MsgHeartbeatResp 0")
		f.hear(appendAfter(2, 3))
		f.wantSent("a response of the log goroutine", "MsgAppResp 3")
		propose(t, f.Replica, "x")
		f.wantSent("a pass of a proposer", "MsgProp 0")
		f.QueueReadIndex(7)
		f.wantSent("QueueReadIndex")
		f.Submit()
		f.wantSent("Submit", "MsgReadIndex 0")
	})
}

func TestTickRelievesReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFollower(t, &pb.Entry{})
		f.clock.Advance(f.cfg.Tick)
		synctest.Wait()
		if got := f.link.relieved.Load(); got != 1 {
			t.Errorf("one tick caused %d calls of RelieveReaders, want 1", got)
		}
	})
}

// workOfProcess holds, for each kind of work that Process does after a pass, a message that causes such work.
var workOfProcess = map[string]func() *pb.Message{
	"entry": func() *pb.Message { return appendAfter(4, 4) },
	"read":  func() *pb.Message { return readIndexResponse(7, 3) },
}

func TestProcessWorksOnItsCaller(t *testing.T) {
	for name, cause := range workOfProcess {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startFollower(t, &pb.Entry{})
				var stack []byte
				f.onCallback(func() { stack = debug.Stack() })
				f.hear(cause())
				synctest.Wait()
				inPass := bytes.Contains(stack, []byte("processInbox"))
				if inPass || !bytes.Contains(stack, []byte("(*Replica).Process(")) {
					t.Errorf("the machine was called from\n%s\nwant a call from Process, after the pass", stack)
				}
			})
		})
	}
}

// TestProcessLeavesSlowEntries checks that entries that are not quick go to the apply goroutine.
func TestProcessLeavesSlowEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFollower(t, &pb.Entry{Data: []byte("slow")})
		block := make(chan struct{})
		f.machine.mu.Lock()
		f.machine.block = block
		f.machine.mu.Unlock()
		f.hear(appendAfter(4, 4)) // deadlocks if it applies the entry
		close(block)
		f.machine.untilApplied("slow")
	})
}

// TestProcessDeliversEveryReadIndex checks that no read index is lost if a pass has several, or has entries as well.
func TestProcessDeliversEveryReadIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFollower(t, &pb.Entry{})
		f.hear(readIndexResponse(7, 3), readIndexResponse(8, 3))
		f.hear(readIndexResponse(9, 4), appendAfter(4, 4))
		f.machine.mu.Lock()
		defer f.machine.mu.Unlock()
		if got, want := fmt.Sprint(f.machine.indexes), "map[7:3 8:3 9:4]"; got != want {
			t.Errorf("got read indexes %s, want %s", got, want)
		}
	})
}

// TestStuckProcess checks that raft carries on while a caller of Process is stuck in the machine, and that Stop waits
// for that caller, because the machine is closed afterward.
func TestStuckProcess(t *testing.T) {
	for name, cause := range workOfProcess {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startFollower(t, &pb.Entry{})
				release := make(chan struct{})
				defer close(release)
				f.onCallback(func() {
					f.machine.mu.Unlock() // passes need the lock
					defer f.machine.mu.Lock()
					<-release
				})
				go f.hear(cause())
				synctest.Wait()
				f.hear(appendAfter(4, 3, &pb.Entry{}))
				f.wantSent("an append while Process is stuck", "MsgAppResp 5")

				stopped := make(chan struct{})
				go func() {
					f.Stop()
					close(stopped)
				}()
				synctest.Wait()
				select {
				case <-stopped:
					t.Error("Stop returned while Process was using the machine, want it to wait")
				default:
				}
			})
		})
	}
}

// TestProcessBeforeStart checks that a member takes no part in raft before Start. Its streams are already open while
// it compares its data with the other members' at startup.
func TestProcessBeforeStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFollower(t)
		f.hear(message(pb.MsgHeartbeat, 2, 2))
		f.wantSent("a heartbeat before Start")
		f.Start()
		f.wantSent("Start", "MsgHeartbeatResp 0")
	})
}
