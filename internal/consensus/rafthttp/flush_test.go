//go:build unix

package rafthttp

import (
	"io"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// appendStream is a MsgApp stream from member 2, which the test reads as member 1 when it chooses to.
type appendStream struct {
	t       *testing.T
	n       *node
	w       *streamWriter
	body    io.Reader
	decoder *decoder
	last    uint64        // index of the last entry that was sent
	unread  []*pb.Message // sent and not read yet
}

// newAppendStream returns a stream without heartbeats, so that only Flush can wake the stream's goroutine.
func newAppendStream(t *testing.T) *appendStream {
	n := newNode(t, 2, func(c *Config) { c.ReadTimeout, c.WriteTimeout = time.Hour, patience })
	n.AddPeer(1, []string{deadURL(t)})
	s := &appendStream{t: t, n: n, w: n.peer(1).streams[msgAppStream]}
	s.connect()
	return s
}

// connect requests the stream, and waits until its goroutine has switched to the new connection.
func (s *appendStream) connect() {
	old := s.w.writing.Load()
	conn, resp := rawStream(s.t, s.n, msgAppStream)
	if err := conn.SetReadDeadline(time.Now().Add(patience)); err != nil {
		s.t.Fatal(err)
	}
	if old != nil {
		_, _ = io.Copy(io.Discard, s.body) // the old response may end in an error
	}
	eventually(s.t, "the stream's writer", func() bool {
		now := s.w.writing.Load()
		return now != nil && now != old && !s.isBackedUp()
	})
	s.body, s.decoder, s.unread = resp.Body, streamDecoder(msgAppStream, resp), nil
}

// isBackedUp reports whether the stream's goroutine is at work, or has bytes to send.
func (s *appendStream) isBackedUp() bool {
	if !s.w.owner.TryLock() {
		return true
	}
	defer s.w.owner.Unlock()
	return s.w.conn != nil && s.w.conn.unsent
}

// send sends and flushes an entry of the given size.
func (s *appendStream) send(size int) {
	m := appendMessage(2, 1, s.last, 2, 2, 0, strings.Repeat("x", size))
	s.last, s.unread = s.last+1, append(s.unread, m)
	s.n.Send([]*pb.Message{m})
}

// fill sends small messages until one does not fit into the socket.
func (s *appendStream) fill() {
	for !s.isBackedUp() {
		s.send(directBytes / 2)
	}
}

// wantAll checks that the messages that were sent arrive in order.
func (s *appendStream) wantAll() {
	s.t.Helper()
	for _, want := range s.unread {
		got := nextMessage(s.t, s.decoder)
		if got.GetIndex() != want.GetIndex() || len(got.Entries) != 1 ||
			string(got.Entries[0].Data) != string(want.Entries[0].Data) {
			s.t.Fatalf("got the message with index %d, want index %d intact", got.GetIndex(), want.GetIndex())
		}
	}
	s.unread = nil
}

func TestFlushWritesSmallBatchItself(t *testing.T) {
	s := newAppendStream(t)
	for range 100 {
		before := s.n.stats.get("sent")
		s.send(10)
		if s.n.stats.get("sent") == before {
			t.Fatal("nothing was written when Flush returned, want the message to be")
		}
		s.wantAll()
	}
}

// TestFlushLeavesRestToStream checks that the end of a message that found the socket full needs no further Flush.
func TestFlushLeavesRestToStream(t *testing.T) {
	s := newAppendStream(t)
	s.fill()
	s.wantAll()
}

// TestFlushKeepsOrder mixes messages that Flush writes with those that it leaves to the stream's goroutine.
func TestFlushKeepsOrder(t *testing.T) {
	s := newAppendStream(t)
	s.fill() // from here on, a Flush that blocks makes the write time out
	for range 3 {
		for i := range 50 {
			s.send([]int{10, 4 * directBytes, 10, directBytes / 2}[i%4])
		}
		s.wantAll()
	}
	eventually(t, "the queue to release the messages", func() bool {
		s.w.q.mu.Lock()
		defer s.w.q.mu.Unlock()
		return s.w.q.mu.count == 0 && s.w.q.mu.bytes == 0
	})
}

// TestFlushAfterReplacement checks that nothing that was left for a stalled connection appears on its replacement.
func TestFlushAfterReplacement(t *testing.T) {
	s := newAppendStream(t)
	s.fill()
	s.connect()
	s.n.raft.until(t, "the report of lost messages", func() bool { return len(s.n.raft.unreachable) > 0 })
	for _, size := range []int{10, 4 * directBytes, 10} {
		s.send(size)
	}
	s.wantAll()
}
