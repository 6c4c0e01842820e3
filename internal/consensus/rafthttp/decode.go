package rafthttp

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// Limits for reading.
const (
	// messageLimit is etcd's limit for a frame. Real messages are around 1 MiB.
	messageLimit = 512 << 20
	// envelopeLimit is etcd's limit for the message before a snapshot.
	envelopeLimit = 64 << 20
	// firstRead is how much memory is allocated for a message of an announced length before its bytes arrive.
	firstRead = 256 << 10
	// keptBuffer is the largest buffer that a stream keeps.
	keptBuffer = 1 << 20
	// maxReadingBytes is enough to read a message of messageLimit bytes.
	maxReadingBytes = 2 * messageLimit
	// maxOtherPostBytes is the highest value of allowance.others for POST requests.
	maxOtherPostBytes = 64 << 20
)

var (
	errTooLong    = errors.New("message is longer than the protocol allows")
	errReadBudget = errors.New("too many large messages are being read at the same time")
	errFrame      = errors.New("not a frame of the stream")
	errMessage    = errors.New("not a raft message")
	errEntry      = errors.New("not a raft entry")
	errStray      = errors.New("message of a type that this stream does not carry")
)

// allowance counts the bytes that readers have buffered but not yet handed to raft.
type allowance struct {
	used  atomic.Int64
	limit int64 // for all readers together; 0 means maxReadingBytes
	// If the others field is not 0, a reader gets no more than firstRead bytes while the other readers together
	// hold more than this many bytes. As a result, only one very large message is read at a time.
	others int64
}

// take charges n bytes to the allowance and adds them to *taken, the total that one reader holds.
func (a *allowance) take(n int, taken *int) error {
	all, mine := a.used.Add(int64(n)), int64(*taken+n)
	if all > cmp.Or(a.limit, maxReadingBytes) || a.others > 0 && mine > firstRead && all-mine > a.others {
		a.give(n)
		return errReadBudget
	}
	*taken += n
	return nil
}

func (a *allowance) give(n int) { a.used.Add(int64(-n)) }

// readExactly reads n bytes, into buf if that is large enough. It allocates as bytes arrive rather than
// trusting n. The memory is charged to the allowance and added to *taken.
func readExactly(r io.Reader, buf []byte, n uint64, a *allowance, taken *int) ([]byte, error) {
	buf = buf[:0]
	for {
		size := min(n, uint64(max(2*len(buf), firstRead)))
		if uint64(cap(buf)) < size {
			if err := a.take(int(size), taken); err != nil {
				return buf, err
			}
			buf = grown(buf, int(size))
		}
		got := len(buf)
		buf = buf[:size]
		if _, err := io.ReadFull(r, buf[got:]); err != nil {
			return buf[:got], unexpected(err)
		}
		if size == n {
			return buf, nil
		}
	}
}

// grown returns a copy of b with the given capacity. It copies in pieces because the runtime cannot
// preempt a copy, and a garbage collection would stall all other goroutines until the copy finished.
func grown(b []byte, size int) []byte {
	out := make([]byte, 0, size)
	for piece := range slices.Chunk(b, keptBuffer) {
		if len(out) > 0 {
			runtime.Gosched()
		}
		out = append(out, piece...)
	}
	return out
}

// unexpected turns io.EOF inside a frame into io.ErrUnexpectedEOF.
func unexpected(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// decoder reads the frames of one connection.
type decoder struct {
	kind   streamKind
	r      *bufio.Reader
	own    base.MemberID
	remote base.MemberID
	at     position
	memory *allowance
	head   [8]byte // the number being read
	buf    []byte  // reused between messages, because unmarshaling copies the bytes
}

// next returns the next message (nil for a link heartbeat) and the size of its frame. It returns io.EOF
// only if the stream ends between two frames.
func (d *decoder) next() (m *pb.Message, n int, err error) {
	if d.kind == messageStream {
		m, n, err = d.message(true)
		if err == nil && m.GetType() == pb.MsgHeartbeat && m.GetFrom() == 0 && m.GetTo() == 0 {
			m = nil
		}
		return m, n, err
	}
	kind, err := d.r.ReadByte()
	if err != nil {
		return nil, 0, err
	}
	switch kind {
	case frameHeartbeat:
		return nil, 1, nil
	case frameEntries:
		m, n, err = d.entries()
	case frameMessage:
		if m, n, err = d.message(false); err == nil {
			if m.GetType() != pb.MsgApp {
				return nil, 0, fmt.Errorf("%w: %v", errStray, m.GetType())
			}
			d.at = after(m)
		}
	default:
		return nil, 0, fmt.Errorf("%w: kind %d", errFrame, kind)
	}
	return m, n + 1, err
}

// number reads a big-endian uint64. If it is the first field of a frame, the end of the stream is io.EOF.
func (d *decoder) number(first bool) (uint64, error) {
	if _, err := io.ReadFull(d.r, d.head[:]); err != nil {
		if first {
			return 0, err
		}
		return 0, unexpected(err)
	}
	return binary.BigEndian.Uint64(d.head[:]), nil
}

// message reads a length and a message.
func (d *decoder) message(first bool) (*pb.Message, int, error) {
	n, err := d.number(first)
	if err != nil {
		return nil, 0, err
	}
	if n > messageLimit {
		return nil, 0, fmt.Errorf("%w: %d bytes", errTooLong, n)
	}
	taken := 0
	defer func() { d.memory.give(taken) }()
	b, err := readExactly(d.r, d.buf, n, d.memory, &taken)
	if cap(b) <= keptBuffer {
		d.buf = b
	}
	if err != nil {
		return nil, 0, err
	}
	m := new(pb.Message)
	if err := proto.Unmarshal(b, m); err != nil {
		return nil, 0, fmt.Errorf("%w: %w", errMessage, err)
	}
	return m, len(b) + 8, nil
}

// appMessage is a MsgApp and its fields in one allocation.
type appMessage struct {
	m                              pb.Message
	kind                           pb.MessageType
	to, from, term, logTerm, index uint64
	commit                         uint64
}

// entries reads a frame that continues the last message of the connection.
func (d *decoder) entries() (*pb.Message, int, error) {
	count, err := d.number(false)
	if err != nil {
		return nil, 0, err
	}
	if d.at.term == 0 {
		return nil, 0, fmt.Errorf("%w: entries before the first message", errFrame)
	}
	taken := 0
	defer func() { d.memory.give(taken) }()
	box := &appMessage{kind: pb.MsgApp, to: uint64(d.own), from: uint64(d.remote),
		term: d.at.term, logTerm: d.at.term, index: d.at.index}
	if count > 0 {
		box.m.Entries = make([]*pb.Entry, 0, min(count, 64))
	}
	total := 16
	for range count {
		e, n, err := d.entry(messageLimit-taken, &taken)
		if err != nil {
			return nil, 0, err
		}
		if e.GetIndex() != d.at.index+1 || e.GetTerm() == 0 || e.GetTerm() > d.at.term {
			return nil, 0, fmt.Errorf("%w: entry with index %d and term %d after index %d in term %d",
				errFrame, e.GetIndex(), e.GetTerm(), d.at.index, d.at.term)
		}
		d.at.index++
		total += n
		box.m.Entries = append(box.m.Entries, e)
	}
	if box.commit, err = d.number(false); err != nil {
		return nil, 0, err
	}
	m := &box.m
	m.Type, m.To, m.From, m.Commit = &box.kind, &box.to, &box.from, &box.commit
	m.Term, m.LogTerm, m.Index = &box.term, &box.logTerm, &box.index
	return m, total, nil
}

// entry reads a length-prefixed entry. The entry retains the buffer that it was read into. The remaining
// argument is how many more bytes the message may use.
func (d *decoder) entry(remaining int, taken *int) (*pb.Entry, int, error) {
	n, err := d.number(false)
	if err != nil {
		return nil, 0, err
	}
	if remaining < entryCost || n > uint64(remaining-entryCost) {
		return nil, 0, fmt.Errorf("%w: another entry of %d bytes", errTooLong, n)
	}
	if err := d.memory.take(entryCost, taken); err != nil {
		return nil, 0, err
	}
	b, err := readExactly(d.r, nil, n, d.memory, taken)
	if err != nil {
		return nil, 0, err
	}
	e, err := wire.ParseRaftEntry(b)
	if err != nil {
		return nil, 0, fmt.Errorf("%w: %w", errEntry, err)
	}
	return e.Message(), len(b) + 8, nil
}
