package rafthttp

import (
	"bufio"
	"bytes"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base/lifecycle"
)

// processingRaft is a Raft whose Process method calls a function.
type processingRaft struct {
	Raft
	process func()
}

func (r processingRaft) Process() { r.process() }

// stuckPair is two members. The receiver has got one message, and its first call of Raft.Process is stuck.
type stuckPair struct {
	sender, receiver *node
	sent             []*pb.Message
	release          func() // lets the call return
}

func newStuckPair(t *testing.T) *stuckPair {
	var stuck atomic.Bool
	released := make(chan struct{})
	p := &stuckPair{sender: newNode(t, 1, nil), release: sync.OnceFunc(func() { close(released) })}
	p.receiver = newNode(t, 2, func(c *Config) {
		c.ReadTimeout = 2 * patience
		c.Raft = processingRaft{c.Raft, func() {
			if stuck.CompareAndSwap(false, true) {
				<-released
			}
		}}
	})
	t.Cleanup(p.release)
	meet(t, p.sender, p.receiver)
	// If a link heartbeat follows a message closely, the message does not cause a call.
	eventually(t, "a call of Process", func() bool {
		if !stuck.Load() {
			p.send()
		}
		return stuck.Load()
	})
	return p
}

func (p *stuckPair) send() {
	m := heartbeat(1, 2, uint64(len(p.sent)))
	p.sent = append(p.sent, m)
	p.sender.Send([]*pb.Message{m})
}

// wantAll checks that the messages that were sent arrive in order.
func (p *stuckPair) wantAll(t *testing.T) {
	t.Helper()
	var got []*pb.Message
	p.receiver.raft.until(t, "all messages", func() bool {
		got = p.receiver.raft.got
		return len(got) >= len(p.sent)
	})
	wantMessages(t, got, p.sent)
}

func TestRelievedStreamKeepsFlowing(t *testing.T) {
	p := newStuckPair(t)
	p.send()
	p.receiver.RelieveReaders()
	p.wantAll(t)

	// From now on, pumps that merely happen to be in Process are replaced too. None may read after its replacement.
	p.release()
	for range 1000 {
		p.send()
		p.receiver.RelieveReaders()
	}
	p.wantAll(t)
}

// TestStopWaitsForProcess checks that Stop also waits for a pump that no longer has a stream.
func TestStopWaitsForProcess(t *testing.T) {
	p := newStuckPair(t)
	p.receiver.RelieveReaders()
	var stopped atomic.Bool
	go func() {
		p.receiver.Stop()
		stopped.Store(true)
	}()
	eventually(t, "the streams to end", func() bool { return !p.sender.connected(2) })
	if stopped.Load() {
		t.Error("Stop returned during a call of Process, want it to wait")
	}
	p.release()
	eventually(t, "Stop to return", stopped.Load)
}

// newPump returns a pump of n that is not running. Its stream has the given messages from member 1, and then ends.
func newPump(t *testing.T, n *node, msgs ...*pb.Message) *pump {
	n.AddPeer(1, []string{deadURL(t)})
	var stream []byte
	enc := encoder{kind: messageStream}
	for _, m := range msgs {
		var err error
		stream, err = enc.append(stream, m)
		if err != nil {
			t.Fatal(err)
		}
	}
	r := bufio.NewReader(bytes.NewReader(stream))
	return &pump{
		stream:  &streamReader{p: n.peer(1), kind: messageStream},
		decoder: &decoder{kind: messageStream, r: r, own: n.id, remote: 1, memory: &allowance{}},
		ended:   make(chan error, 1),
	}
}

// TestReplacedPumpStopsReading checks that a pump leaves the decoder to its successor.
func TestReplacedPumpStopsReading(t *testing.T) {
	var p *pump
	n := newNode(t, 2, func(c *Config) {
		c.Raft = processingRaft{c.Raft, func() { p.stream.lent.Store(nil) }} // as RelieveReaders does
	})
	p = newPump(t, n, heartbeat(1, 2, 1))
	ended := make(chan error, 1)
	p.ended = ended
	p.run()
	if len(ended) > 0 {
		t.Errorf("the replaced pump read on until %v, want it to exit after Process", <-ended)
	}
}

func TestProcessFollowsLastMessage(t *testing.T) {
	var n *node
	var seen []int
	n = newNode(t, 2, func(c *Config) {
		c.Raft = processingRaft{c.Raft, func() { seen = append(seen, len(n.raft.got)) }}
	})
	newPump(t, n, heartbeat(1, 2, 1), heartbeat(1, 2, 2), heartbeat(1, 2, 3)).run()
	if len(seen) != 1 || seen[0] != 3 {
		t.Errorf("Process was called after %v messages, want once, after all 3", seen)
	}
}

// TestPanicInProcessIsFatal checks that the Guard does not hide a panic that may have left raft's state half changed.
func TestPanicInProcessIsFatal(t *testing.T) {
	const reason = "raft's state is broken"
	n := newNode(t, 2, func(c *Config) {
		c.Raft = processingRaft{c.Raft, func() { panic(reason) }}
		c.Guard = &lifecycle.Guard{Logger: zap.NewNop(), Count: func() {}}
	})
	defer func() {
		if got := recover(); got != reason {
			t.Errorf("the pump's goroutine ended with the panic %v, want %q", got, reason)
		}
	}()
	newPump(t, n, heartbeat(1, 2, 1)).run()
}
