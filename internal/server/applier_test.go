package server

import (
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/server/caller"
)

// batchSizes records how many bytes the puts of the largest batch have stored.
type batchSizes struct {
	quiet
	mu      sync.Mutex
	largest int64
}

func (b *batchSizes) Operation(_, _, _, _ int, putBytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.largest = max(b.largest, putBytes)
}

// TestBatchesEndAtTheirChanges checks that small entries that store a large value again are applied in several
// batches, with the same results as in one.
func TestBatchesEndAtTheirChanges(t *testing.T) {
	const size, puts, limit = 100 << 10, 32, 250 << 10
	sizes := new(batchSizes)
	f := newFixture(t, true, func(c *Config) {
		c.BatchBytes = limit
		c.Metrics = sizes
		c.Admission.Fair = false // so that all entries are committed together
	})
	f.fill(1, size)
	before := f.revision()
	again := putRequest(t, &pb.PutRequest{Key: []byte("k000"), IgnoreValue: true, PrevKv: true})
	var all []*told
	for range puts {
		c := newTold()
		_, err := start(f.Put, again, c)
		must(t, err)
		all = append(all, c)
	}
	f.Submit()
	for i, c := range all {
		got := c.once(t)
		must(t, got.err)
		var p pb.PutResponse
		must(t, proto.Unmarshal(got.msg, &p))
		want := before + int64(i) + 1
		if p.Header.Revision != want || p.PrevKv.GetModRevision() != want-1 || len(p.PrevKv.GetValue()) != size {
			t.Errorf("put %d: got revision %d after %d bytes at revision %d, want %d after %d bytes at %d",
				i, p.Header.Revision, len(p.PrevKv.GetValue()), p.PrevKv.GetModRevision(), want, size, want-1)
		}
	}
	sizes.mu.Lock()
	defer sizes.mu.Unlock()
	if sizes.largest < limit || sizes.largest > limit+size {
		t.Errorf("the largest batch stored %d bytes, want %d to %d", sizes.largest, limit, limit+size)
	}
}

// networkClient is a client whose writes are queued.
type networkClient struct {
	*told
	from *peer.Peer
}

func (c networkClient) Peer() *peer.Peer { return c.from }

// TestWritesWeighWhatTheyRead checks that the stored values that a write compares or stores again count toward its
// size in the admission window.
func TestWritesWeighWhatTheyRead(t *testing.T) {
	const size = 100 << 10
	f := newFixture(t, true, nil)
	f.fill(1, size)
	key := []byte("k000")
	compare := txnOf(putOp("other"))
	compare.Compare = []*pb.Compare{{Key: key, Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{}}}
	put := func(p *pb.PutRequest) func(client) (uint64, error) {
		return func(c client) (uint64, error) { return start(f.Put, putRequest(t, p), c) }
	}
	for _, c := range []struct {
		name string
		send func(client) (uint64, error)
		want int
	}{
		{"put", put(&pb.PutRequest{Key: []byte("other")}), 0},
		{"ignore_value", put(&pb.PutRequest{Key: key, IgnoreValue: true}), size},
		{"compare", func(c client) (uint64, error) { return start(f.Txn, txnRequest(t, compare), c) }, size},
	} {
		// The write cannot be applied, and its waiter reused, while the apply goroutine is busy with this task.
		from := networkClient{newTold(), peerAt(1)}
		var got int
		var err error
		must(t, f.OnApply(t.Context(), func() {
			var id uint64
			id, err = c.send(from)
			if w := f.waiters.take(id); w != nil {
				got = w.ticket.Bytes
				f.waiters.put(w)
			}
		}))
		must(t, err)
		f.Submit()
		must(t, from.once(t).err)
		if got <= c.want || got > c.want+200 {
			t.Errorf("%s: the ticket has %d bytes, want a little more than %d", c.name, got, c.want)
		}
	}
}

// TestLongTxnIsDecodedOnce checks that the caller's decoded form of a long transaction is dropped, because it would
// otherwise be in memory next to the one that is applied.
func TestLongTxnIsDecodedOnce(t *testing.T) {
	f := newFixture(t, true, nil)
	long := txnOf(putOp("k"))
	for range 10_000 {
		long.Compare = append(long.Compare, &pb.Compare{Key: []byte("absent")})
	}
	before := f.revision()
	r := txnRequest(t, long)
	resp, err := f.Txn(caller.Blocking(t.Context()), r)
	must(t, err)
	resp.Release()
	if len(r.Compare) > 0 || f.revision() != before+1 {
		t.Errorf("got %d decoded compares and revision %d, want none and %d", len(r.Compare), f.revision(), before+1)
	}
}
