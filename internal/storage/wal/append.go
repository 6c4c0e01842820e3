package wal

import (
	"bytes"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/storage/encryption"
)

// keepBufferBytes bounds the batch buffer that is kept for the next batch, so
// that one huge batch does not pin its size.
const keepBufferBytes = 8 << 20

// Append writes one batch: the entries, then the hard state if hs is not nil
// and differs from the last hard state. The batch takes a single write. A sync follows if
// the batch has entries, changes term or vote, or mustSync is set. A batch with
// only a new commit index needs no sync: raft determines it again after a restart.
//
// Entries must continue the log or override its end. Append does not keep
// their Data. ErrOutOfOrder and vfs.ErrNoSpace (without ErrFailed) mean that
// nothing was written and the log is unchanged. ErrFailed is final.
//
//	reserve space -> encode -> write -> sync -> visible to readers
func (w *WAL) Append(hs *raftpb.HardState, ents []*raftpb.Entry, mustSync bool) error {
	w.tail.Lock()
	defer w.tail.Unlock()
	if err := w.usableLocked(); err != nil {
		return err
	}
	if err := w.checkOrder(ents); err != nil {
		return err
	}
	if err := w.ensureSpaceLocked(w.batchBound(ents)); err != nil {
		return err
	}
	w.tail.buf = w.tail.buf[:0]
	w.encodeEntriesLocked(ents)
	votes := w.encodeStateLocked(hs)
	if err := w.flushLocked(len(ents) > 0 || votes || mustSync); err != nil {
		return err
	}
	w.publishLocked(ents)
	return nil
}

// SaveSnapshot records that the state up to index is durable outside the log,
// and syncs. The caller has synced that state before. If the log does not have
// that entry, the snapshot came from a leader: it replaces the whole log, and
// the next entry is index+1.
//
// A record equal to the previous snapshot record is not written again, because on a full disk
// checkpoints are retried, and the retries must not use up the log's space.
func (w *WAL) SaveSnapshot(index base.Index, term base.Term, conf *raftpb.ConfState) error {
	if index > 0 && conf == nil {
		return fmt.Errorf("wal: snapshot record of index %d without conf state, etcd would not accept it", index)
	}
	data, err := Snapshot{Index: index, Term: term, ConfState: conf}.append(nil)
	if err != nil {
		return err
	}
	w.tail.Lock()
	defer w.tail.Unlock()
	return w.saveSnapshotLocked(index, term, data)
}

func (w *WAL) saveSnapshotLocked(index base.Index, term base.Term, data []byte) error {
	if err := w.usableLocked(); err != nil {
		return err
	}
	if bytes.Equal(data, w.tail.snapshot) {
		return nil
	}
	if err := w.ensureSpaceLocked(int64(len(data)) + recordOverhead); err != nil {
		return err
	}
	w.tail.buf = w.tail.buf[:0]
	w.encodeLocked(KindSnapshot, data, nil)
	if err := w.flushLocked(true); err != nil {
		return err
	}
	w.tail.snapshot = data
	w.index.Lock()
	defer w.index.Unlock()
	w.index.table.snapshot(index, term)
	return nil
}

// usableLocked returns an error if nothing can be written. It also begins a new segment if the data
// key has changed.
func (w *WAL) usableLocked() error {
	if w.tail.closed {
		return ErrClosed
	}
	if err := w.failed(); err != nil {
		return err
	}
	return w.renewLocked()
}

// checkOrder rejects entries that would leave a gap in the log, or that begin
// before its first entry.
func (w *WAL) checkOrder(ents []*raftpb.Entry) error {
	if len(ents) == 0 {
		return nil
	}
	w.index.RLock()
	first, last := w.index.table.first(), w.index.table.last()
	w.index.RUnlock()
	next := base.Index(ents[0].GetIndex())
	if next < first || next > last+1 {
		return fmt.Errorf("%w: it begins at index %d, the log holds %d to %d", ErrOutOfOrder, next, first, last)
	}
	for _, e := range ents {
		if base.Index(e.GetIndex()) != next || e.GetTerm() == 0 {
			return fmt.Errorf("%w: entry with index %d and term %d where index %d is due",
				ErrOutOfOrder, e.GetIndex(), e.GetTerm(), next)
		}
		next++
	}
	return nil
}

// batchBound returns an upper bound on the size of the batch in the file.
func (w *WAL) batchBound(ents []*raftpb.Entry) int64 {
	const stateBound = recordOverhead + 3*11
	perEntry := recordOverhead + wire.RaftEntryHeadBytes
	if w.opts.Keys != nil {
		perEntry += encryption.Overhead
	}
	total := int64(stateBound)
	for _, e := range ents {
		total += int64(perEntry + len(e.Data))
	}
	return total
}

// encodeLocked adds one record to the batch. The record's data is the concatenation of the two slices.
func (w *WAL) encodeLocked(kind Kind, head, body []byte) {
	t := &w.tail
	t.sum = t.sum.add(head).add(body)
	t.buf = appendRecord(t.buf, kind, t.sum, head, body)
}

func (w *WAL) encodeEntriesLocked(ents []*raftpb.Entry) {
	t := &w.tail
	t.locations = t.locations[:0]
	for _, e := range ents {
		t.locations = append(t.locations, newLocation(t.off+int64(len(t.buf)), t.sum))
		head := wire.AppendRaftEntryHead(t.head[:0], e)
		if t.seg.key == nil {
			w.encodeLocked(KindEntry, head, e.Data)
		} else {
			w.encryptLocked(head, e.Data)
		}
	}
}

// encodeStateLocked adds the hard state if it changed. It reports whether term
// or vote changed: those must be durable before any message is sent.
func (w *WAL) encodeStateLocked(hs *raftpb.HardState) (votes bool) {
	if hs == nil {
		return false
	}
	t := &w.tail
	old := t.state
	t.state = hardState{term: hs.GetTerm(), vote: hs.GetVote(), commit: hs.GetCommit()}
	if t.state == old {
		return false
	}
	if t.state.isZero() { // raft's "no change"
		t.state = old
		return false
	}
	w.encodeLocked(KindState, t.state.append(t.head[:0]), nil)
	return t.state.term != old.term || t.state.vote != old.vote
}

// flushLocked writes the batch at the tail, and syncs it if the sync argument is true.
func (w *WAL) flushLocked(sync bool) error {
	t := &w.tail
	if len(t.buf) > 0 {
		start := w.opts.Clock.Now()
		if _, err := t.seg.file.WriteAt(t.buf, t.off); err != nil {
			return w.fail("write "+t.seg.name, err)
		}
		if w.opts.OnWrite != nil {
			w.opts.OnWrite(len(t.buf), w.opts.Clock.Now().Sub(start))
		}
		t.off += int64(len(t.buf))
		t.unsynced += int64(len(t.buf))
		w.left.Store(t.capacity - t.off)
		t.seg.end.Store(t.off)
		t.batchBytes += (int64(len(t.buf)) - t.batchBytes) / averagedBatches
		if from := min(t.capacity/2, fillFromBytes); t.off > from && t.batchBytes < fillBelowBytes {
			w.spare.fill(float64(len(t.buf)) / float64(t.capacity-from))
		}
	}
	if cap(t.buf) > keepBufferBytes {
		t.buf = nil
	}
	if !sync || w.opts.NoSync {
		return nil
	}
	return w.syncLocked()
}

func (w *WAL) syncLocked() error {
	start := w.opts.Clock.Now()
	if err := w.syncTailLocked(w.tail.seg.file.SyncData); err != nil {
		return w.fail("sync "+w.tail.seg.name, err)
	}
	took := w.opts.Clock.Now().Sub(start)
	if w.opts.OnSync != nil {
		w.opts.OnSync(took)
	}
	if took > slowSync {
		w.opts.Logger.Warn("slow fdatasync",
			zap.Duration("took", took), zap.Duration("expected-duration", slowSync))
	}
	return nil
}

// syncTailLocked calls the given function, which syncs the last segment. If that fails, it makes a best-effort
// attempt to write the unsynced bytes again. Linux may otherwise keep them in the page cache as clean
// pages, which the next process would read but its sync would never write to disk.
func (w *WAL) syncTailLocked(sync func() error) error {
	t := &w.tail
	err := w.barrier(sync)
	if err != nil {
		b := make([]byte, min(t.unsynced, t.off))
		if n, _ := t.seg.file.ReadAt(b, t.off-int64(len(b))); n == len(b) {
			_, _ = t.seg.file.WriteAt(b, t.off-int64(n))
		}
	}
	t.unsynced = 0
	return err
}

// publishLocked makes the entries of the batch visible to readers.
func (w *WAL) publishLocked(ents []*raftpb.Entry) {
	if len(ents) == 0 {
		return
	}
	w.index.Lock()
	defer w.index.Unlock()
	for i, e := range ents {
		w.index.table.add(w.tail.seg, base.Index(e.GetIndex()), base.Term(e.GetTerm()), w.tail.locations[i])
	}
}
