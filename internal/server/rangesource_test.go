package server

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/storage/revlog"
)

// whole reads the result of RangeFrom in pieces of a given size.
func (f *fixture) whole(r *wire.RangeRequest, piece int) (resp []byte, pieces bool) {
	f.t.Helper()
	fr, src, err := f.Range(f.t.Context(), r)
	must(f.t, err)
	if src == nil {
		defer fr.Free()
		return bytes.Clone(fr.Bytes()), false
	}
	defer src.Close()
	resp = make([]byte, src.Size())
	for at := 0; at < len(resp); at += piece {
		if _, err := io.ReadFull(src, resp[at:min(at+piece, len(resp))]); err != nil {
			f.t.Fatal(err)
		}
	}
	if n, err := src.Read(make([]byte, 1)); n != 0 || err != io.EOF {
		f.t.Fatalf("Read after the end of the message = %d, %v; want 0, EOF", n, err)
	}
	return resp, true
}

// TestRangeFrom checks that large responses are read in pieces, and that the pieces add up to the same bytes as a
// response that is built all at once.
func TestRangeFrom(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.ResponseBudget = 64 << 20 })
	rng := rand.New(rand.NewPCG(3, 4))
	const keys = 120
	for i := range keys * 3 / 2 {
		must(t, f.put(&pb.PutRequest{
			Key: fmt.Appendf(nil, "k%03d", rng.IntN(keys)), Value: bytes.Repeat([]byte{byte(i)}, 10<<10+rng.IntN(20<<10)),
		}))
	}
	inPieces := 0
	for range 150 {
		p := &pb.RangeRequest{
			Key: fmt.Appendf(nil, "k%03d", rng.IntN(20)), RangeEnd: []byte("l"), Serializable: rng.IntN(2) == 0,
			SortOrder: pb.RangeRequest_SortOrder(rng.IntN(3)), SortTarget: pb.RangeRequest_SortTarget(rng.IntN(5)),
			KeysOnly: rng.IntN(6) == 0, CountOnly: rng.IntN(8) == 0,
		}
		if rng.IntN(2) == 0 {
			p.Limit = rng.Int64N(keys)
		}
		if rng.IntN(2) == 0 {
			p.Revision = 2 + rng.Int64N(keys)
		}
		if rng.IntN(3) == 0 {
			p.MinModRevision = rng.Int64N(keys)
		}
		r := rangeRequest(t, p)
		want, err := caller.Whole(f.Range(t.Context(), r))
		must(t, err)
		got, pieces := f.whole(r, 1+rng.IntN(300<<10))
		if !bytes.Equal(got, want.Bytes()) {
			t.Fatalf("%v: the streamed response differs from the one built in memory", p)
		}
		if pieces {
			inPieces++
		} else if len(got) > sourceBytes+keys*8 {
			t.Errorf("%v: %d bytes were built in memory, want at most %d", p, len(got), sourceBytes+keys*8)
		}
		want.Free()
	}
	if inPieces == 0 {
		t.Error("no response was sent in pieces, want at least one")
	}
}

// sourced is a Completion that records how it got its response.
type sourced struct {
	*told
	size chan int // receives the size of the source
}

func (c sourced) RespondFrom(src RangeSource) {
	c.size <- src.Size()
	c.told.RespondFrom(src)
}

// TestFewLargeValues checks that a few large values are neither read by the connection's reader nor built
// into a response in memory.
func TestFewLargeValues(t *testing.T) {
	f := newFixture(t, true, nil)
	f.fill(3, sourceBytes/2)
	must(t, f.put(&pb.PutRequest{Key: []byte("large"), Value: make([]byte, sourceBytes)}))
	for name, p := range map[string]*pb.RangeRequest{
		"three": {Key: []byte("k"), RangeEnd: []byte("l")},
		"one":   {Key: []byte("large")},
	} {
		r := rangeRequest(t, p)
		if msg, large, ok, err := f.ReadNow(r, nil, nil); ok || err != nil || large != nil || len(msg) > 0 {
			t.Errorf("%s: ReadNow = %v, %v; want false, nil and no response", name, ok, err)
		}
		want, err := caller.Whole(f.Range(t.Context(), r))
		must(t, err)
		c := sourced{newTold(), make(chan int, 1)}
		if _, ok, err := f.RangeAsync(r, c); !ok || err != nil {
			t.Fatalf("%s: RangeAsync = %v, %v; want true, nil", name, ok, err)
		}
		if got := c.once(t); got.err != nil || !bytes.Equal(got.msg, want.Bytes()) {
			t.Errorf("%s: the response differs from Range's (error: %v)", name, got.err)
		}
		if len(c.size) == 0 {
			t.Errorf("%s: the response was built in memory", name)
		}
		want.Free()
	}
}

// TestReadLoopMakesLittle checks that the read loop serves reads itself only until its budget is used up, and
// streams the rest.
func TestReadLoopMakesLittle(t *testing.T) {
	f := newFixture(t, true, nil)
	must(t, f.put(&pb.PutRequest{Key: []byte("large"), Value: make([]byte, sourceBytes/2)}))
	must(t, f.put(&pb.PutRequest{Key: []byte("small"), Value: make([]byte, smallMessage/2)}))
	budget := sourceBytes * 3 / 4
	for i, row := range []struct {
		key   string
		built bool
	}{{"large", true}, {"large", false}, {"small", true}} {
		c := sourced{newTold(), make(chan int, 1)}
		w := &waiter{to: c, kind: wire.KindRange, read: &read{req: *rangeRequest(t, &pb.RangeRequest{Key: []byte(row.key)})}}
		var out flushers
		f.readFor(w, nil, nil, &budget, &out)
		out.flush()
		if got := c.once(t); got.err != nil || len(got.msg) < smallMessage/2 {
			t.Errorf("row %d, key %s: got %d bytes, %v; want at least %d bytes",
				i, row.key, len(got.msg), got.err, smallMessage/2)
		}
		if built := len(c.size) == 0; built != row.built {
			t.Errorf("%d, %s: built in memory = %v, want %v", i, row.key, built, row.built)
		}
	}
}

// TestRangeFromKeepsItsView checks that a response in progress does not change, holds no copy of the data, and
// can be abandoned at any time.
func TestRangeFromKeepsItsView(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.ResponseBudget = 1 << 20 })
	const keys = 100
	fill := func(b byte) {
		for i := range keys {
			must(t, f.put(&pb.PutRequest{Key: fmt.Appendf(nil, "k%03d", i), Value: bytes.Repeat([]byte{b}, 30<<10)}))
		}
	}
	fill('a')
	r := rangeRequest(t, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	frame, err := caller.Whole(f.Range(t.Context(), r))
	must(t, err)
	want := bytes.Clone(frame.Bytes())
	frame.Free()

	_, src, err := f.Range(t.Context(), r)
	must(t, err)
	_, left, err := f.Range(t.Context(), r)
	must(t, err)
	if src == nil || left == nil {
		t.Fatal("the response was built in memory")
	}
	piece := make([]byte, 64<<10)
	if _, err := io.ReadFull(left, piece); err != nil {
		t.Fatal(err)
	}
	left.Close()
	at := 0
	read := func(upTo int) {
		t.Helper()
		for at < upTo {
			n, err := io.ReadFull(src, piece[:min(len(piece), len(want)-at)])
			if err != nil || !bytes.Equal(piece[:n], want[at:at+n]) {
				t.Fatalf("reading at offset %d: got error %v or different bytes, want the original response", at, err)
			}
			at += n
		}
	}
	// Background goroutines allocate too, sometimes. So the smallest of several measurements is
	// used.
	least := uint64(math.MaxUint64)
	for range 4 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		read(at + len(want)/8)
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	if least > uint64(len(want))/32 {
		t.Errorf("reading %d bytes allocated %d", len(want)/8, least)
	}
	fill('b')
	if _, err := f.Compact(t.Context(), &wire.CompactionRequest{Revision: 2 * keys}); err != nil {
		t.Fatal(err)
	}
	read(len(want))
	src.Close()
}

// damaged is a list whose last record is unreadable.
type damaged struct{ left, bytes int }

func (d *damaged) Len() int   { return d.left }
func (d *damaged) Bytes() int { return d.left * wire.SizeElement(d.bytes) }

func (d *damaged) Next() ([]byte, error) {
	d.left--
	if d.left == 0 {
		return nil, &revlog.CorruptError{File: "0001.seg", Offset: 32, Reason: "checksum does not match"}
	}
	return make([]byte, d.bytes), nil
}

// TestRangeFromDamaged checks that a damaged record ends a response that is being sent, and stops the
// member, like all damage.
func TestRangeFromDamaged(t *testing.T) {
	f := newFixture(t, true, nil)
	list := &damaged{left: 100, bytes: 3000}
	r := wire.NewRangeReader(f.header(1), list, false, 100)
	src := &rangeSource{s: f.Server, count: 100, r: r, release: func() {}}
	defer src.Close()
	piece := make([]byte, 64<<10)
	n, err := io.ReadFull(src, piece)
	must(t, err)
	read := n
	if closed(f.Failure()) {
		t.Fatal("the member failed before the damage was read")
	}
	for err == nil {
		n, err = src.Read(piece)
		read += n
	}
	var e *errs.Error
	if !errors.As(err, &e) || e.Code != errs.DataLoss || read >= src.Size() || read < 99*3000 {
		t.Errorf("got error %v after %d bytes, want DataLoss near the end of the response", err, read)
	}
	await(t, f.Failure(), "the member's failure")
}

// TestLongKeysCount checks that a list of keys is charged according to the length of the keys, and that a stream
// holds only some of the keys at a time.
func TestLongKeysCount(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.ResponseBudget = 64 << 20 })
	const keys, size = 8, 600_000
	for i := range keys {
		must(t, f.put(&pb.PutRequest{Key: bytes.Repeat([]byte{byte('a' + i)}, size)}))
	}
	ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: new(net.TCPAddr)})
	r := rangeRequest(t, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), KeysOnly: true})
	count := int64(0)
	check := func(src RangeSource) error {
		defer src.Close()
		f.responseBytes.mu.Lock()
		defer f.responseBytes.mu.Unlock()
		count++
		if f.responseBytes.all < size {
			t.Errorf("%d response bytes are counted, want at least %d", f.responseBytes.all, size)
		}
		return nil
	}
	must(t, f.RangeStream(ctx, r, check))
	if count < keys/2 {
		t.Errorf("got %d messages, want at least %d", count, keys/2)
	}
	_, src, err := f.Range(ctx, r)
	must(t, err)
	must(t, check(src))
}
