package state

import (
	"context"
	"fmt"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/mvcc"
)

// The response to a transaction is not part of the replicated state, and it may not even fit in
// memory: a 3 KB request can read every key 127 times. Large responses are therefore read after the
// request has been applied. Only small responses, the common case, are read immediately:
//
//	apply     each operation records a part: its counts, and either its key-value pairs or
//	          the range to read later (mvcc.DeferredRange)
//	publish   the batch becomes visible to readers
//	respond   the goroutine that sends the response computes its size from the index, rejects
//	          it if it exceeds MaxResponseBytes, and then reads the pairs one by one
//
// Only the member that proposed the request records parts.

// MaxResponseBytes is the size of the largest response, as in etcd's gRPC server.
const MaxResponseBytes = 1<<31 - 1

// These constants limit the bytes of key-value pairs that are read for responses during apply, per
// request and per batch. The single pair that a put or a delete returns may exceed the limit.
const (
	readAtOnce      = 64 << 10
	readAtOnceBatch = 4 << 20
)

// BeginBatch resets the batch's read limit. Call it before applying the first entry of a batch. Nothing
// is read during apply for a request for which underPressure returns true. That function may be nil.
func (m *Machine) BeginBatch(underPressure func(id uint64) bool) {
	m.readInBatch, m.underPressure = 0, underPressure
}

// mayReadNow returns how many bytes of key-value pairs the request may read during apply.
func (a *apply) mayReadNow() int {
	if a.want && a.underPressure != nil && a.underPressure(a.res.ID) {
		return 0
	}
	return min(readAtOnce, readAtOnceBatch-a.readInBatch)
}

// part is the response to one operation of a transaction. In a list of parts, a nested transaction is
// followed by the parts for its own operations.
type part struct {
	op       opKind
	revision int64
	count    int64
	more     bool
	kvs      [][]byte            // pairs that were read during apply
	later    *mvcc.DeferredRange // the pairs to read later, or nil

	succeeded bool // only set for a transaction
	inner     int  // how many of the following parts belong to this transaction
}

// bytes returns the total size of the pairs that were read during apply.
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

// Unread is a response whose key-value pairs have not been read yet.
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

// Lister locates the records of a range. It is implemented by *mvcc.View.
type Lister interface {
	ListDeferred(ctx context.Context, l *mvcc.DeferredRange, keep bool) (*mvcc.Listing, error)
}

// Extent returns the first key of the largest deferred range, and an estimate of the number of keys
// in all deferred ranges.
func (u *Unread) Extent() (key []byte, keys int) {
	largest := 0
	for i := range u.parts {
		if l := u.parts[i].later; l != nil {
			o, n := l.Extent()
			keys += n
			if n > largest {
				key, largest = o.Key, n
			}
		}
	}
	return key, keys
}

// Reader returns a reader for the encoded response. Pairs are read from v on demand, so v must not
// be released until the reader is done. For an applied request, v is the next view to be published.
// As in etcd, a response larger than MaxResponseBytes is an error.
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

// builder encodes the parts of a response.
type builder struct {
	ctx  context.Context
	view Lister // nil if no part is deferred
	size int    // bytes of the pairs so far
	kept int    // number of pairs whose location is stored
}

// maxKept is the number of pairs whose locations (8 bytes each) are remembered between computing the
// size of a response and reading it. The remaining pairs are looked up a second time.
const maxKept = 64 << 10

// pathBytes is the approximate size of the index nodes that one write copies.
const pathBytes = 4 << 10

// Holds estimates how many bytes of memory the response's Reader retains. This includes the index
// nodes that a deferred range keeps alive after later writes have replaced them.
func (u *Unread) Holds() int64 {
	var held int64
	for i := range u.parts {
		switch p := &u.parts[i]; {
		case held == 0 && p.later != nil && !p.later.IsSingle():
			held = 8 * maxKept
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

// pairs returns the key-value pairs of p. The listing l is nil if the pairs have already been read.
func (b *builder) pairs(p *part) (kvs wire.Pairs, l *mvcc.Listing, err error) {
	if p.later == nil {
		return wire.Pairs{KVs: p.kvs}, nil, nil
	}
	if l, err = b.view.ListDeferred(b.ctx, p.later, b.kept < maxKept); err != nil {
		return kvs, nil, err
	}
	b.kept += l.Len()
	b.size += l.Bytes()
	if b.size > MaxResponseBytes {
		return kvs, nil, TooLarge(b.size)
	}
	return wire.Pairs{Unread: l}, l, nil
}

// TooLarge returns the error for an oversized response of the given size. The message matches the one from
// etcd's gRPC server.
func TooLarge(size int) error {
	return errs.New(
		errs.ResourceExhausted,
		fmt.Sprintf("grpc: trying to send message larger than max (%d vs. %d)", size, MaxResponseBytes),
	)
}
