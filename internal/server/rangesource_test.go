package server

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"google.golang.org/protobuf/proto"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/caller"
	"keelson/internal/server/readsvc"
)

// whole reads the response to a range. It reads a source in pieces of a given size.
func (f *fixture) whole(r *wire.RangeRequest, piece int) (resp []byte, pieces bool) {
	f.t.Helper()
	c := caller.Blocking(f.t.Context())
	c.Large = true
	got, err := f.Reads.Range(c, r)
	must(f.t, err)
	src := got.Source
	if src == nil {
		defer got.Release()
		return bytes.Clone(got.Encoded()), false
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
	f := newFixture(t, true, nil)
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
		want, err := caller.Whole(f.Reads.Range(caller.Blocking(t.Context()), r))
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

// TestFewLargeValues checks that a few large values are neither read by the connection's reader nor built
// into a response in memory.
func TestFewLargeValues(t *testing.T) {
	f := newRoundsFixture(t, nil)
	f.fill(3, sourceBytes/2)
	must(t, f.put(&pb.PutRequest{Key: []byte("large"), Value: make([]byte, sourceBytes)}))
	for name, p := range map[string]*pb.RangeRequest{
		"three": {Key: []byte("k"), RangeEnd: []byte("l")},
		"one":   {Key: []byte("large")},
	} {
		r := rangeRequest(t, p)
		serializable := proto.CloneOf(p)
		serializable.Serializable = true
		_, err := start(f.Reads.Range, rangeRequest(t, serializable), newTold())
		wantErr(t, name+", serializable", err, caller.ErrWouldBlock)
		want, err := caller.Whole(f.Reads.Range(caller.Blocking(t.Context()), r))
		must(t, err)
		c := newTold()
		_, err = start(f.Reads.Range, r, c)
		must(t, err)
		got := c.once(t)
		if got.err != nil || !bytes.Equal(got.msg, want.Bytes()) {
			t.Errorf("%s: the response differs from the blocking call's (error: %v)", name, got.err)
		}
		if !got.streamed {
			t.Errorf("%s: the response was built in memory", name)
		}
		want.Free()
	}
}

// newRoundsFixture starts a single member whose linearizable reads wait for read-index rounds, as in a cluster.
func newRoundsFixture(t *testing.T, adjust func(*Config)) *fixture {
	t.Helper()
	peers := []replica.Peer{{ID: ownID, Context: []byte(`{"id":4660,"peerURLs":["http://a"],"name":"m"}`)}}
	f := buildFixture(t, plan{id: ownID, bootstrap: peers, transport: noTransport{}, adjust: adjust})
	cfg := f.readsConfig()
	cfg.IsCurrent = func() bool { return false }
	f.Reads = readsvc.New(cfg)
	f.start()
	await(t, f.Ready(), "the server to be ready")
	f.awaitVersion()
	return f
}

// stalling is a client that holds up the goroutine that responds to it.
type stalling struct {
	*told
	resume chan struct{}
}

func (c stalling) Respond(r caller.Response, err error) {
	c.told.Respond(r, err)
	<-c.resume
}

// TestPendingReadsBuildLittle checks that when many reads resume together, only the first 4 MiB are built in
// memory, apart from small responses.
func TestPendingReadsBuildLittle(t *testing.T) {
	f := newRoundsFixture(t, nil)
	const size, reads = 100 << 10, 60
	must(t, f.put(&pb.PutRequest{Key: []byte("large"), Value: make([]byte, size)}))
	must(t, f.put(&pb.PutRequest{Key: []byte("small"), Value: make([]byte, caller.SmallResponse/2)}))
	get := func(key string, c client) {
		_, err := start(f.Reads.Range, rangeRequest(t, &pb.RangeRequest{Key: []byte(key)}), c)
		must(t, err)
	}
	first := stalling{newTold(), make(chan struct{})}
	get("small", first)
	first.once(t)
	var large []*told
	for range reads {
		c := newTold()
		large = append(large, c)
		get("large", c)
	}
	small := newTold()
	get("small", small)
	must(t, f.Linearize(t.Context())) // all their rounds have ended now
	close(first.resume)
	built := 0
	for _, c := range large {
		got := c.once(t)
		must(t, got.err)
		if !got.streamed {
			built++
		}
	}
	if want := 4 << 20 / size; built != want {
		t.Errorf("%d of %d responses were built in memory, want %d", built, reads, want)
	}
	if got := small.once(t); got.err != nil || got.streamed {
		t.Errorf("small read: got error %v and streamed = %v, want it built in memory", got.err, got.streamed)
	}
}

// TestRangeFromKeepsItsView checks that a response in progress does not change, holds no copy of the data, and
// can be abandoned at any time.
func TestRangeFromKeepsItsView(t *testing.T) {
	f := newFixture(t, true, nil)
	const keys = 100
	fill := func(b byte) {
		for i := range keys {
			must(t, f.put(&pb.PutRequest{Key: fmt.Appendf(nil, "k%03d", i), Value: bytes.Repeat([]byte{b}, 30<<10)}))
		}
	}
	fill('a')
	r := rangeRequest(t, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	frame, err := caller.Whole(f.Reads.Range(caller.Blocking(t.Context()), r))
	must(t, err)
	want := bytes.Clone(frame.Bytes())
	frame.Free()

	first, err := f.Reads.Range(caller.Blocking(t.Context()), r)
	must(t, err)
	second, err := f.Reads.Range(caller.Blocking(t.Context()), r)
	must(t, err)
	src, left := first.Source, second.Source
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

// TestLongKeysCount checks that a list of keys is charged according to the length of the keys, and that a stream
// holds only some of the keys at a time.
func TestLongKeysCount(t *testing.T) {
	f := newFixture(t, true, nil)
	const keys, size = 8, 600_000
	for i := range keys {
		must(t, f.put(&pb.PutRequest{Key: bytes.Repeat([]byte{byte('a' + i)}, size)}))
	}
	account := newBudget(t, 64<<20).Open("a", 0, nil)
	ctx := memory.NewContext(t.Context(), account)
	r := rangeRequest(t, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), KeysOnly: true})
	count := int64(0)
	check := func(src caller.RangeSource) error {
		defer src.Close()
		count++
		if account.Held() < size {
			t.Errorf("%d response bytes are counted, want at least %d", account.Held(), size)
		}
		return nil
	}
	must(t, f.Reads.RangeStream(ctx, r, check))
	if count < keys/2 {
		t.Errorf("got %d messages, want at least %d", count, keys/2)
	}
	resp, err := f.Reads.Range(caller.Blocking(ctx), r)
	must(t, err)
	must(t, check(resp.Source))
}
