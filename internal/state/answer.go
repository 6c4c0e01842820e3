package state

import (
	"context"
	"fmt"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/mvcc"
)

// The response to a transaction is not part of the replicated state, and it may be larger than the
// memory: a request of 3 KB can read all keys 127 times. So most pairs of a response are read after
// the request is applied. Only small responses, which are most, are read at once:
//
//	apply     each operation leaves a part: its numbers, and its pairs or the range to read
//	          later (mvcc.DeferredRange)
//	publish
//	answer    on the goroutine that sends the response: the size is computed from the index, and
//	          refused above MaxAnswerBytes. Then the pairs are read one by one
//
// Other members than the proposer make no parts.

// MaxAnswerBytes is the size of the largest response, as in etcd's gRPC server.
const MaxAnswerBytes = 1<<31 - 1

// While requests are applied they may read pairs that they answer: so many bytes each, and
// so many all requests of a batch together. One pair that a put or a delete returns may
// exceed that.
const (
	readAtOnce      = 64 << 10
	readAtOnceBatch = 4 << 20
)

// BeginBatch is called before the first entry of a batch is applied.
func (m *Machine) BeginBatch() { m.readInBatch = 0 }

// mayReadNow is how many bytes of pairs the next request may read at once.
func (m *Machine) mayReadNow() int { return min(readAtOnce, readAtOnceBatch-m.readInBatch) }

// part is the response of one operation of a transaction. The parts of a nested transaction follow
// it.
type part struct {
	op       opKind
	revision int64
	count    int64
	more     bool
	kvs      [][]byte            // pairs that are read
	later    *mvcc.DeferredRange // the pairs to read later, or nil

	succeeded bool // for a transaction
	inner     int  // how many of the next parts are nested in it
}

// bytes is how many bytes of pairs were read.
func (p *part) bytes() (n int) {
	for _, kv := range p.kvs {
		n += len(kv)
	}
	return n
}

type opKind uint8

const (
	opRange opKind = iota
	opPut
	opDelete
	opTxn
)

// Unread is a response whose pairs are not read yet.
type Unread struct {
	kind      wire.Kind // KindTxn, KindDeleteRange or KindPut
	succeeded bool
	parts     []part
}

// Deleted returns how many pairs a DeleteRange has deleted.
func (u *Unread) Deleted() int64 {
	if u.kind != wire.KindDeleteRange {
		return 0
	}
	return u.parts[0].count
}

// Lister locates the records of a range, like *mvcc.View.
type Lister interface {
	ListDeferred(ctx context.Context, l *mvcc.DeferredRange, keep bool) (*mvcc.Listing, error)
}

// Extent returns the first key of the largest range to read, and an estimate of the keys of all ranges.
func (u *Unread) Extent() (key []byte, keys int) {
	most := 0
	for i := range u.parts {
		if l := u.parts[i].later; l != nil {
			o, n := l.Extent()
			keys += n
			if n > most {
				key, most = o.Key, n
			}
		}
	}
	return key, keys
}

// Reader returns the response. It reads the pairs from v while the response is read, so v must not
// be released before. For an applied request v is the view that is published next. A response above
// MaxAnswerBytes is refused, as in etcd.
func (u *Unread) Reader(ctx context.Context, v Lister, h wire.ResponseHeader) (*wire.Reader, error) {
	b := builder{ctx: ctx, view: v}
	if u.kind != wire.KindTxn {
		prevs, _, err := b.pairs(&u.parts[0])
		switch {
		case err != nil:
			return nil, err
		case u.kind == wire.KindPut:
			return wire.NewPutReader(h, prevs.Unread), nil
		}
		return wire.NewDeleteRangeReader(h, u.parts[0].count, prevs.Unread), nil
	}
	var responses wire.Draft
	if err := b.append(&responses, u.parts); err != nil {
		return nil, err
	}
	return wire.NewTxnReader(h, u.succeeded, &responses), nil
}

// builder encodes parts.
type builder struct {
	ctx  context.Context
	view Lister // nil: no part is read later
	size int    // bytes of the pairs so far
	kept int    // number of pairs whose location is stored
}

// mostKept is for how many pairs the location is stored between the computation of the size and the
// read: 8 bytes each. The others are searched again.
const mostKept = 64 << 10

// pathBytes is about the size of the nodes of the index that one write copies.
const pathBytes = 4 << 10

// Holds is about how many bytes the Reader of the answer holds. A range keeps the nodes that later
// writes have replaced.
func (u *Unread) Holds() int64 {
	var held int64
	for i := range u.parts {
		switch p := &u.parts[i]; {
		case held == 0 && p.later != nil && !p.later.IsSingle():
			held = 8 * mostKept
		case held > 0 && (p.op == opPut || p.op == opDelete):
			held += pathBytes
		}
	}
	return max(held, int64(8*len(u.parts)))
}

// append appends the responses of parts to d.
func (b *builder) append(d *wire.Draft, parts []part) error {
	for i := 0; i < len(parts); i++ {
		p := &parts[i]
		kvs, l, err := b.pairs(p)
		if err != nil {
			return err
		}
		switch p.op {
		case opRange:
			if l != nil {
				p.more, p.count = l.More, l.Count
			}
			d.RangeOp(p.revision, kvs, p.more, p.count)
		case opPut:
			d.PutOp(p.revision, kvs)
		case opDelete:
			d.DeleteRangeOp(p.revision, p.count, kvs)
		case opTxn:
			var inner wire.Draft
			if err := b.append(&inner, parts[i+1:i+1+p.inner]); err != nil {
				return err
			}
			d.TxnOp(p.succeeded, &inner)
			i += p.inner
		}
	}
	return nil
}

// pairs returns the pairs of a part. l is nil if they are read already.
func (b *builder) pairs(p *part) (kvs wire.Pairs, l *mvcc.Listing, err error) {
	if p.later == nil {
		return wire.Pairs{KVs: p.kvs}, nil, nil
	}
	if l, err = b.view.ListDeferred(b.ctx, p.later, b.kept < mostKept); err != nil {
		return kvs, nil, err
	}
	b.kept += l.Len()
	b.size += l.Bytes()
	if b.size > MaxAnswerBytes {
		return kvs, nil, TooLarge(b.size)
	}
	return wire.Pairs{Unread: l}, l, nil
}

// TooLarge returns the error for a response of that size, with the text of etcd's gRPC server.
func TooLarge(size int) error {
	return errs.New(
		errs.ResourceExhausted,
		fmt.Sprintf("grpc: trying to send message larger than max (%d vs. %d)", size, MaxAnswerBytes),
	)
}
