package rafthttp

import (
	"bufio"
	"bytes"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

// BenchmarkStream sends single-entry MsgApp messages from one member to another
// over the loopback interface and waits until all have arrived.
func BenchmarkStream(b *testing.B) {
	for _, size := range []int{100, 1 << 10, 64 << 10} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			from, to := newNode(b, 1, nil), newNode(b, 2, nil)
			meet(b, from, to)
			data := strings.Repeat("x", size)
			b.SetBytes(int64(size))
			b.ReportAllocs()
			b.ResetTimer()
			const window = 256 // raft also limits the number of messages in flight
			for i := 0; i < b.N; i += window {
				n := min(window, b.N-i)
				for j := range n {
					from.Send([]*pb.Message{appendMessage(1, 2, uint64(i+j), 2, 2, uint64(i), data)})
				}
				to.raft.until(b, "arrival", func() bool { return len(to.raft.got) == n })
				to.raft.note(func() { to.raft.got = to.raft.got[:0] })
			}
		})
	}
}

// TestAllocations limits the allocations per message: none to encode it, and one for the message plus
// two per entry to decode it.
func TestAllocations(t *testing.T) {
	const entries = 16
	data := make([]string, entries)
	for i := range data {
		data[i] = "some data"
	}
	first := appendMessage(1, 2, 0, 2, 2, 0, "x")
	enc := encoder{kind: msgAppStream, at: after(first)}
	m := appendMessage(1, 2, 1, 2, 2, 1, data...)
	buf := make([]byte, 0, 1<<16)
	if n := testing.AllocsPerRun(100, func() {
		enc.at.index = 1
		if _, err := enc.append(buf[:0], m); err != nil {
			t.Fatal(err)
		}
	}); n > 0 {
		t.Errorf("encoding allocates %v times, want 0", n)
	}
	frame := encodeAll(t, msgAppStream, first, m)[1]
	d := newDecoder(msgAppStream, nil)
	r := bytes.NewReader(nil)
	d.r = bufio.NewReader(r)
	if n := testing.AllocsPerRun(100, func() {
		r.Reset(frame)
		d.r.Reset(r)
		d.at = position{term: 2, index: 1}
		if _, _, err := d.next(); err != nil {
			t.Fatal(err)
		}
	}); n > 2+2*entries {
		t.Errorf("got %v allocations to decode %d entries, want at most %d", n, entries, 2+2*entries)
	}
}
