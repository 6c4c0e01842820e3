package proxy

import (
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/memory"
)

// batch is a member's response with events, or a progress notification. Its events are encoded once, and all
// watchers that receive them send the same bytes.
//
// A batch is charged once, however many queues hold it: to the first of them, and when that queue has sent it, to the
// next one that has not. In the end it is therefore charged to a client that does not read.
type batch struct {
	header  *pb.ResponseHeader
	events  []batchEvent
	encoded []byte // the events field of a WatchResponse
	next    int64  // the first revision that the batch does not cover
	bytes   int    // approximate memory use

	mu      sync.Mutex
	holders []*streamQueue // nil for a queue that has released the batch
	payer   int            // index of the first holder that is not nil, or len(holders)
}

type batchEvent struct {
	revision int64
	offset   int // in batch.encoded
}

// eventsField is the number of WatchResponse.events.
const eventsField = 11

func newBatch(r *clientv3.WatchResponse) *batch {
	b := &batch{header: r.Header, next: r.Header.GetRevision() + 1, events: make([]batchEvent, len(r.Events))}
	b.encoded = make([]byte, 0, proto.Size(&pb.WatchResponse{Events: r.Events}))
	for i, e := range r.Events {
		// The header of a response with events says nothing about the events that are still to come.
		b.next = e.Kv.ModRevision + 1
		b.events[i] = batchEvent{revision: e.Kv.ModRevision, offset: len(b.encoded)}
		b.encoded = protowire.AppendTag(b.encoded, eventsField, protowire.BytesType)
		b.encoded = protowire.AppendVarint(b.encoded, uint64(proto.Size(e)))
		var err error
		b.encoded, err = proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(b.encoded, e)
		if err != nil { // the event was decoded before
			panic(err)
		}
	}
	b.bytes = 2*structBytes + len(b.encoded) + 16*len(b.events)
	return b
}

// slice returns the encoded events from index i up to index j.
func (b *batch) slice(i, j int) []byte {
	offset := func(i int) int {
		if i == len(b.events) {
			return len(b.encoded)
		}
		return b.events[i].offset
	}
	return b.encoded[offset(i):offset(j)]
}

// search returns the index of the first event at or after a revision, or the number of events if there is none.
func (b *batch) search(revision int64) int {
	i := slices.IndexFunc(b.events, func(e batchEvent) bool { return e.revision >= revision })
	if i < 0 {
		return len(b.events)
	}
	return i
}

// unpaidBytes returns what another holder would be charged now.
func (b *batch) unpaidBytes() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.payer < len(b.holders) {
		return 0
	}
	return b.bytes
}

// hold adds a holder, and returns the index to pass to release.
func (b *batch) hold(q *streamQueue) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.payer == len(b.holders) {
		q.account.Add(memory.Watches, b.bytes)
	}
	b.holders = append(b.holders, q)
	return len(b.holders) - 1
}

// release removes a holder, and passes the charge on if that holder had it.
func (b *batch) release(index int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	q := b.holders[index]
	b.holders[index] = nil
	if index != b.payer {
		return
	}
	q.account.Add(memory.Watches, -b.bytes)
	for b.payer < len(b.holders) && b.holders[b.payer] == nil {
		b.payer++
	}
	if b.payer < len(b.holders) {
		b.holders[b.payer].account.Add(memory.Watches, b.bytes)
	}
}
