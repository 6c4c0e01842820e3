package rafthttp

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/clock"
)

// encodeAll encodes messages as a single connection would. A nil message stands for a heartbeat.
func encodeAll(t testing.TB, kind streamKind, ms ...*pb.Message) (frames [][]byte) {
	t.Helper()
	enc := encoder{kind: kind}
	for _, m := range ms {
		if m == nil {
			frames = append(frames, enc.appendHeartbeat(nil))
			continue
		}
		b, err := enc.append(nil, m)
		if err != nil {
			t.Fatal(err)
		}
		frames = append(frames, b)
	}
	return frames
}

func newDecoder(kind streamKind, r io.Reader) *decoder {
	return &decoder{kind: kind, r: bufio.NewReader(r), own: 2, remote: 1, memory: &allowance{}}
}

// decodeAll decodes messages until the end of the stream, which must end cleanly.
func decodeAll(t testing.TB, kind streamKind, b []byte) (ms []*pb.Message) {
	t.Helper()
	d := newDecoder(kind, bytes.NewReader(b))
	for {
		m, _, err := d.next()
		if err == io.EOF {
			if used := d.memory.used.Load(); used != 0 {
				t.Fatalf("%d bytes of the allowance were not given back", used)
			}
			return ms
		}
		if err != nil {
			t.Fatal(err)
		}
		ms = append(ms, m)
	}
}

// TestMsgAppBytes replays what was seen on a stream of etcd 3.7.1: a new
// leader's empty entry as a full message, then entries, then commits.
func TestMsgAppBytes(t *testing.T) {
	ms := []*pb.Message{
		{Type: pb.MsgApp.Enum(), To: proto.Uint64(2), From: proto.Uint64(1), Term: proto.Uint64(2), LogTerm: proto.Uint64(1),
			Index: proto.Uint64(2), Commit: proto.Uint64(2), Entries: []*pb.Entry{entry(3, 2, "")}},
		appendMessage(1, 2, 3, 2, 2, 3, "a"),
		nil,
		appendMessage(1, 2, 4, 2, 2, 3, "bc"),
		appendMessage(1, 2, 5, 2, 2, 4),
		appendMessage(1, 2, 5, 2, 2, 5),
		appendMessage(1, 2, 5, 2, 3, 5),          // a new term
		appendMessage(1, 2, 5, 3, 3, 5, "d"),     // differs from the log term that the receiver remembers (2)
		appendMessage(1, 2, 6, 3, 3, 6, "e"),     // matches what the receiver remembers
		appendMessage(1, 2, 2, 2, 3, 6, "older"), // probing back
	}
	want := []string{
		"02" + "0000000000000014" + "0803" + "1002" + "1801" + "2002" + "2801" + "3002" + "3a0410021803" + "4002",
		"01" + "0000000000000001" + "0000000000000007" + "10021804220161" + "0000000000000003",
		"00",
		"01" + "0000000000000001" + "0000000000000008" + "1002180522026263" + "0000000000000003",
		"01" + "0000000000000000" + "0000000000000004",
		"01" + "0000000000000000" + "0000000000000005",
	}
	frames := encodeAll(t, msgAppStream, ms...)
	for i, w := range want {
		if got := hex.EncodeToString(frames[i]); got != w {
			t.Errorf("frame %d is\n%s\nwant\n%s", i, got, w)
		}
	}
	for i, kind := range map[int]byte{6: frameMessage, 7: frameEntries, 8: frameEntries, 9: frameMessage} {
		if frames[i][0] != kind {
			t.Errorf("frame %d has kind %d, want %d", i, frames[i][0], kind)
		}
	}
	got := decodeAll(t, msgAppStream, bytes.Join(frames, nil))
	for i, m := range ms {
		if m == nil && got[i] != nil || m != nil && !proto.Equal(got[i], m) {
			t.Errorf("message %d is decoded as %v, want %v", i, got[i], m)
		}
	}
}

// TestMessageStreamBytes pins the frame and both forms of the link heartbeat.
func TestMessageStreamBytes(t *testing.T) {
	m := heartbeat(1, 2, 7)
	m.Context = []byte{1, 0, 0, 0, 0, 0, 0, 0}
	frames := encodeAll(t, messageStream, nil, m)
	want := []string{
		"00000000000000020808",
		"0000000000000014" + "0808" + "1002" + "1801" + "2002" + "4007" + "62080100000000000000",
	}
	for i, w := range want {
		if got := hex.EncodeToString(frames[i]); got != w {
			t.Errorf("frame %d is\n%s\nwant\n%s", i, got, w)
		}
	}
	// etcd 3.6 encodes all numeric fields, even those that are zero.
	old, err := hex.DecodeString(
		"0000000000000014" + "0808" + "1000" + "1800" + "2000" + "2800" + "3000" + "4000" + "5000" + "5800" + "6800",
	)
	if err != nil {
		t.Fatal(err)
	}
	got := decodeAll(t, messageStream, append(old, frames[1]...))
	if len(got) != 2 || got[0] != nil || !proto.Equal(got[1], m) {
		t.Errorf("decoded %v, want nil followed by %v", got, m)
	}
}

// hexFrame decodes hexadecimal text. Spaces are only for readability and are ignored.
func hexFrame(t testing.TB, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestHostileFrames checks that malformed frames end the connection, and that an announced length alone
// allocates no memory.
func TestHostileFrames(t *testing.T) {
	first := hex.EncodeToString(encodeAll(t, msgAppStream, appendMessage(1, 2, 2, 2, 2, 2, "x"))[0])
	for _, c := range []struct {
		name  string
		kind  streamKind
		bytes string
		want  error
	}{
		{"unknown kind", msgAppStream, "03", errFrame},
		{"entries first", msgAppStream, "01 0000000000000000 0000000000000001", errFrame},
		{"index in the past", msgAppStream, first + "01 0000000000000001 0000000000000004 10021803", errFrame},
		{"later term", msgAppStream, first + "01 0000000000000001 0000000000000004 10031804", errFrame},
		{"no term", msgAppStream, first + "01 0000000000000001 0000000000000002 1804", errFrame},
		{"endless entries", msgAppStream, first + "01 ffffffffffffffff", io.ErrUnexpectedEOF},
		{"endless entry", msgAppStream, first + "01 0000000000000001 ffffffffffffffff", errTooLong},
		{"large entry cut off", msgAppStream, first + "01 0000000000000001 0000000010000000 1002", io.ErrUnexpectedEOF},
		{"not an entry", msgAppStream, first + "01 0000000000000001 0000000000000002 2205", errEntry},
		{"type of entry", msgAppStream, first + "01 0000000000000001 0000000000000006 080310021804", errEntry},
		{"no commit", msgAppStream, first + "01 0000000000000000 0000", io.ErrUnexpectedEOF},
		{"another type", msgAppStream, "02 0000000000000002 0808", errStray},
		{"too long", messageStream, "0000000020000001", errTooLong},
		{"long and cut off", messageStream, "0000000020000000 0808", io.ErrUnexpectedEOF},
		{"not a message", messageStream, "0000000000000001 ff", errMessage},
		{"half a length", messageStream, "000000", io.ErrUnexpectedEOF},
	} {
		d := newDecoder(c.kind, bytes.NewReader(hexFrame(t, c.bytes)))
		var err error
		for err == nil {
			_, _, err = d.next()
		}
		if !errors.Is(err, c.want) {
			t.Errorf("%s: next() error = %v, want %v", c.name, err, c.want)
		}
		if used := d.memory.used.Load(); used != 0 {
			t.Errorf("%s: %d bytes of the read budget were not released", c.name, used)
		}
	}
}

// TestMemoryFollowsTheBytes checks that a claimed length of 512 MiB followed by only two bytes allocates no
// more than the initial buffer.
func TestMemoryFollowsTheBytes(t *testing.T) {
	b := hexFrame(t, "0000000020000000 0808")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, _, err := newDecoder(messageStream, bytes.NewReader(b)).next(); err == nil {
		t.Fatal("next() succeeded, want an error")
	}
	runtime.ReadMemStats(&after)
	allocated := after.TotalAlloc - before.TotalAlloc
	if allocated > 2*firstRead {
		t.Errorf("the decoder allocated %d bytes, want at most %d", allocated, 2*firstRead)
	}
}

// TestCrowd checks that large messages that are read concurrently share one memory limit.
func TestCrowd(t *testing.T) {
	a := &allowance{}
	a.used.Store(maxReadingBytes - firstRead)
	d := newDecoder(
		messageStream,
		bytes.NewReader(append(binary.BigEndian.AppendUint64(nil, 4*firstRead), make([]byte, 4*firstRead)...)),
	)
	d.memory = a
	if _, _, err := d.next(); !errors.Is(err, errReadBudget) {
		t.Errorf("next() error = %v, want %v", err, errReadBudget)
	}
	if got := a.used.Load(); got != maxReadingBytes-firstRead {
		t.Errorf("%d bytes of the read budget are in use, want %d", got, maxReadingBytes-firstRead)
	}
}

// TestCrowdOfPosts checks that unfinished requests cause a large request to be rejected, but not a small
// request, and do not affect the streams. A request on its own may exceed maxOtherPostBytes.
func TestCrowdOfPosts(t *testing.T) {
	tr := New(
		Config{
			ID:        2,
			ClusterID: testCluster,
			Version:   "3.7.1",
			Raft:      newRecorder(),
			Clock:     clock.Real{},
			Logger:    zap.NewNop(),
		},
	)
	post := func(size int) int {
		b, err := proto.Marshal(appendMessage(1, 2, 2, 1, 2, 2, string(make([]byte, size))))
		if err != nil {
			t.Fatal(err)
		}
		r, w := httptest.NewRequest(http.MethodPost, pathRaft, bytes.NewReader(b)), httptest.NewRecorder()
		r.Header.Set(headerCluster, tr.cfg.ClusterID.String())
		r.Header.Set(headerVersion, "3.7.1")
		tr.Handler().ServeHTTP(w, r)
		return w.Code
	}
	unfinished := 0
	if err := tr.posts.take(2*maxOtherPostBytes, &unfinished); err != nil {
		t.Fatalf("take for the only request in progress = %v, want nil", err)
	}
	if long, short := post(3<<20), post(100); long != http.StatusBadRequest || short != http.StatusNoContent {
		t.Errorf("status %d for a long request and %d for a short one", long, short)
	}
	tr.posts.give(unfinished)
	tr.reading.used.Store(maxReadingBytes)
	if long := post(3 << 20); long != http.StatusNoContent || tr.posts.used.Load() != 0 {
		t.Errorf("got status %d with %d bytes in use, want 204 and 0", long, tr.posts.used.Load())
	}
}

// fuzzStream checks that, for any input, the decoder terminates and releases its memory, and that the
// messages it returns survive a round trip.
func fuzzStream(f *testing.F, kind streamKind, seeds ...*pb.Message) {
	f.Add(bytes.Join(encodeAll(f, kind, seeds...), nil))
	for _, b := range encodeAll(f, kind, seeds...) {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		d := newDecoder(kind, bytes.NewReader(b))
		again := newDecoder(kind, nil)
		enc := encoder{kind: kind}
		for {
			m, _, err := d.next()
			if err != nil {
				break
			}
			if m == nil {
				continue
			}
			// Raft's own messages never have these fields, and frames of kind 1 cannot carry them.
			if kind == msgAppStream &&
				(m.GetFrom() != 1 || m.GetTo() != 2 || checkOrder(m) != nil || len(m.ProtoReflect().GetUnknown()) > 0) {
				return
			}
			frame, err := enc.append(nil, m)
			if err != nil {
				t.Fatal(err)
			}
			again.r = bufio.NewReader(bytes.NewReader(frame))
			got, _, err := again.next()
			if err != nil {
				t.Fatalf("%v cannot be read back: %v", m, err)
			}
			if got.GetType() != m.GetType() || got.GetIndex() != m.GetIndex() || got.GetTerm() != m.GetTerm() ||
				len(got.Entries) != len(m.Entries) {
				t.Fatalf("round trip of %v = %v, want the same type, index, term and entry count", m, got)
			}
		}
		if used := d.memory.used.Load(); used != 0 {
			t.Fatalf("%d bytes of the read budget were not released", used)
		}
	})
}

func FuzzMsgAppStream(f *testing.F) {
	fuzzStream(f, msgAppStream, appendMessage(1, 2, 2, 1, 2, 2, "first"), appendMessage(1, 2, 3, 2, 2, 3, "a", "b"), nil,
		appendMessage(1, 2, 5, 2, 2, 5), appendMessage(1, 2, 1, 1, 3, 5, "c"))
}

func FuzzMessageStream(f *testing.F) {
	fuzzStream(f, messageStream, heartbeat(1, 2, 3), nil, appendMessage(1, 2, 2, 1, 2, 2, "x"))
}

func FuzzSnapshotEnvelope(f *testing.F) {
	b, err := appendMessageFrame(nil, snapshotMessage(1, 2, 9))
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add(append(b, "the body"...))
	f.Fuzz(func(t *testing.T, b []byte) {
		a := &allowance{}
		r := bytes.NewReader(b)
		m, n, err := readEnvelope(r, a)
		if err == nil && (m == nil || n != len(b)-r.Len()) {
			t.Fatalf("readEnvelope = %v, %d on %d bytes with %d left; want a message and the bytes consumed",
				m, n, len(b), r.Len())
		}
		if used := a.used.Load(); used != 0 {
			t.Fatalf("%d bytes of the read budget were not released", used)
		}
	})
}

// FuzzPost fuzzes the body of POST /raft. It covers reading, decoding and the checks
// that run before a message reaches raft.
func FuzzPost(f *testing.F) {
	for _, m := range []*pb.Message{heartbeat(1, 2, 3), appendMessage(1, 2, 2, 1, 2, 2, "x")} {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b, true)
		f.Add(b, false)
	}
	tr := New(Config{ID: 2, ClusterID: testCluster, Version: "3.7.1", Raft: newRecorder()})
	f.Fuzz(func(t *testing.T, b []byte, known bool) {
		length, taken := int64(-1), 0
		if known {
			length = int64(len(b))
		}
		got, err := readAll(bytes.NewReader(b), length, &tr.reading, &taken)
		tr.reading.give(taken)
		if err != nil || !bytes.Equal(got, b) {
			t.Fatalf("readAll returned %d bytes, want the %d input bytes (error: %v)", len(got), len(b), err)
		}
		m := new(pb.Message)
		if proto.Unmarshal(got, m) != nil {
			return
		}
		if tr.check(m) == nil && (m.GetTo() != 2 || m.GetType() == pb.MsgSnap || m.GetType() == pb.MsgHup) {
			t.Fatalf("check(%v) = nil, want an error", m)
		}
	})
}
