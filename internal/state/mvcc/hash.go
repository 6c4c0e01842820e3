package mvcc

import (
	"context"
	"hash/crc32"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/storage/revlog"
)

// KVHash is a hash of the key space.
type KVHash struct {
	Hash uint32
	// CompactRev is the compact revision at the time of hashing, or NeverCompacted. Two hashes are
	// only comparable if they have the same CompactRev.
	CompactRev int64
	// Revision is the last revision that the hash covers.
	Revision int64
}

// castagnoli is the CRC table used for all hashes. Its polynomial must never change.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// hashSeed is the name of etcd's key bucket. Every hash starts by hashing this name.
const hashSeed = "key"

// HashKV implements the HashKV request. It returns the hash up to rev, where 0 means the current
// revision, and also the current revision. For a compaction revision the hash comes from the cache,
// because the data is gone. Otherwise HashKV reads every record up to rev. Any goroutine may call it.
func (s *Store) HashKV(ctx context.Context, rev int64) (h KVHash, currentRev int64, err error) {
	v := s.View()
	defer v.Release()
	if rev != 0 {
		if h, ok, err := s.hashes.Load().await(ctx, rev); ok || err != nil {
			return h, v.rev, err
		}
	}
	switch {
	case rev > v.rev:
		return KVHash{}, v.rev, errs.ErrFutureRev
	case rev > 0 && rev < v.compactRev:
		return KVHash{}, v.rev, errs.ErrCompacted
	case rev == 0:
		rev = v.rev
	}
	p := hashPlan{rev: rev, compactRev: v.compactRev, keepsNone: v.noneLiveAt(rev)}
	h, err = v.hashKV(ctx, p)
	return h, v.rev, err
}

// A long read yields the CPU each time it has read yieldBytes bytes, which takes about 0.1 ms. Each record
// counts as recordBytes plus its actual size.
const (
	yieldBytes  = 256 << 10
	recordBytes = 1 << 10
)

// longRead tracks the progress of a read of many records. The zero value is ready to use.
type longRead struct {
	yielder clock.Yielder
	bytes   int // bytes read since the last yield
}

// step accounts for one record. It periodically yields the CPU and, if ctx is done, returns the context's cause.
func (l *longRead) step(ctx context.Context, bytes int) error {
	l.bytes += recordBytes + bytes
	if l.bytes < yieldBytes {
		return nil
	}
	l.bytes = 0
	l.yielder.Yield()
	return context.Cause(ctx)
}

// hashPlan defines what a hash covers.
type hashPlan struct {
	rev        int64
	compactRev int64
	// keepsNone is set if a compaction at rev would keep no version at or below rev. etcd then filters
	// nothing, so all versions at or below compactRev count, although they are not live at rev.
	keepsNone bool
}

// hashKV computes the hash that etcd computes over its "key" bucket. The hash covers all changes above
// p.compactRev and, at or below p.compactRev, only the versions that are live at p.rev. A tombstone at exactly
// p.compactRev never counts, because some etcd releases keep it and others do not. p.compactRev may be below
// the view's compact revision, but not above it: the view must still have all records that the plan covers.
func (v *View) hashKV(ctx context.Context, p hashPlan) (KVHash, error) {
	h := bucketHash{crc: crc32.Checksum([]byte(hashSeed), castagnoli)}
	var stopped error
	var read longRead
	err := v.log.Scan(base.Revision{}, base.Revision{Main: max(p.rev, 0) + 1}, func(r revlog.Record) bool {
		stopped = read.step(ctx, len(r.KV))
		if stopped != nil {
			return false
		}
		if r.Rev.Main <= p.compactRev && !v.hashes(&r.Meta, p) {
			return true
		}
		h.add(&r)
		return true
	})
	if err == nil {
		err = stopped
	}
	if err != nil {
		return KVHash{}, err
	}
	return KVHash{Hash: h.crc, CompactRev: p.compactRev, Revision: p.rev}, nil
}

// hashes reports whether a record at or below the plan's compact revision is included in the hash. It
// consults the index, because the record may be dead but not yet reclaimed.
func (v *View) hashes(m *revlog.Meta, p hashPlan) bool {
	at := p.rev
	if p.keepsNone {
		at = p.compactRev
	}
	mod, ok := v.modAt(m.Key, at)
	return ok && mod == m.Rev
}

// noneLiveAt reports whether no key is live at rev.
func (v *View) noneLiveAt(rev int64) bool {
	if rev == v.rev {
		return v.root.Len() == 0
	}
	none := true
	v.root.ScanAt(nil, nil, rev, func([]byte, base.Revision) bool {
		none = false
		return false
	})
	return none
}

// compactionHash computes the hash that a compaction stores in the cache. A compaction also keeps the
// tombstones written at its revision, so the plan's keepsNone field is never true: every revision changed a
// key, and that key is either live or has such a tombstone.
func (v *View) compactionHash(ctx context.Context, c scheduled) (KVHash, error) {
	return v.hashKV(ctx, hashPlan{rev: c.at, compactRev: c.prev})
}

// Hash implements etcd's Hash request. It hashes the "key" bucket as etcd would have it after the last
// compaction. etcd also hashes its other buckets, so Keelson members agree with each other but not with etcd.
func (s *Store) Hash(ctx context.Context) (hash uint32, revision int64, err error) {
	v := s.View()
	defer v.Release()
	h := bucketHash{crc: crc32.Checksum([]byte(hashSeed), castagnoli)}
	var stopped error
	var read longRead
	err = v.Records(func(r revlog.Record) bool {
		stopped = read.step(ctx, len(r.KV))
		if stopped != nil {
			return false
		}
		h.add(&r)
		return true
	})
	if err == nil {
		err = stopped
	}
	return h.crc, v.rev, err
}

// bucketHash hashes entries of etcd's bucket "key".
type bucketHash struct {
	crc uint32
	key [base.TombstoneBytes]byte
}

func (h *bucketHash) add(r *revlog.Record) {
	key := base.AppendRevision(h.key[:0], r.Rev, r.Tombstone)
	h.crc = crc32.Update(h.crc, castagnoli, key)
	h.crc = crc32.Update(h.crc, castagnoli, r.KV)
}
