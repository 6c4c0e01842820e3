package revlog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// Reclaim performs one step of removing dead records, and reports whether it changed anything.
// It does the first of the following that applies:
//
//  1. Rewrite the sealed segment with the largest share of dead bytes, together with its
//     small neighbors, if that share is at least minDeadShare.
//  2. Rewrite a segment whose data key is outdated.
//  3. Merge small adjacent segments.
//
// On a nearly full disk, it chooses a rewrite that fits and frees space, so that each rewrite
// makes a larger one possible. To defragment the log, call Rotate and then call Reclaim until it
// returns false. The old files are deleted once the caller has written a checkpoint, published
// a view and called Retain.
//
// limiter, if not nil, is called before each read or write with the number of bytes, and
// may block. A full disk (vfs.ErrNoSpace) and a canceled ctx change nothing.
func (l *Log) Reclaim(ctx context.Context, minDeadShare float64, limiter func(bytes int)) (rewrote bool, err error) {
	l.reclaiming.take()
	defer l.reclaiming.give()
	if err := l.failed(); err != nil {
		return false, err
	}
	if err := ctx.Err(); err != nil {
		return false, err
	}
	set := l.acquireSet()
	defer l.releaseSet(set)
	run, err := l.chooseRun(set, minDeadShare)
	if run.n == 0 {
		return false, err
	}
	if limiter == nil {
		limiter = func(int) {}
	}
	out, err := l.rewrite(ctx, set.sealed[run.from:run.from+run.n], run.dead, limiter)
	if err != nil {
		if errors.Is(err, vfs.ErrNoSpace) || ctx.Err() != nil {
			return false, err
		}
		var damage *CorruptError
		if errors.As(err, &damage) {
			// The log does not fail: the other records are still served.
			return false, err
		}
		return false, l.fail(err)
	}
	l.replace(set.sealed[run.from:run.from+run.n], run.dead, out)
	return true, nil
}

// Rewrite rewrites one sealed segment in which Check has found corruption, fetching the damaged
// records through Options.Repair. An error does not fail the log; the old file then stays in use.
func (l *Log) Rewrite(ctx context.Context, name string, limiter func(bytes int)) error {
	l.reclaiming.take()
	defer l.reclaiming.give()
	if err := l.failed(); err != nil {
		return err
	}
	set := l.acquireSet()
	defer l.releaseSet(set)
	at := slices.IndexFunc(set.sealed, func(g *segment) bool { return g.file.name == name })
	if at < 0 {
		return nil
	}
	l.mu.Lock()
	dead := []marks{set.sealed[at].dead.snapshot()}
	l.mu.Unlock()
	out, err := l.rewrite(ctx, set.sealed[at:at+1], dead, limiter)
	if err == nil {
		l.replace(set.sealed[at:at+1], dead, out)
	}
	return err
}

// run is a range of sealed segments to merge into a single segment, together with the records that
// were dead when the range was chosen.
type run struct {
	from, n int
	dead    []marks
}

// layout is the layout of new segments, which depends on Options.Keys.
type layout struct {
	first    int64 // offset of the first record
	overhead int64 // extra bytes per record
}

func (l *Log) layout() layout {
	if l.opts.Keys.Enabled() {
		return layout{encryptedHeaderBytes, encryptedOverhead}
	}
	return layout{headerBytes, 0}
}

// liveBytes returns the size that a segment's live records would have in a new segment.
func (t layout) liveBytes(g *segment, d *marks) int64 {
	records := g.info.Records - d.count
	return g.info.Bytes - firstRecord(g.file.key) - d.bytes + records*(t.overhead-overhead(g.file.key))
}

// chooseRun selects the segments to rewrite. The run is empty if there is nothing to gain.
// If there is not enough space for a rewrite, chooseRun returns an error.
func (l *Log) chooseRun(set *segmentSet, minDeadShare float64) (run, error) {
	target := l.layout()
	c := choice{
		sealed:   set.sealed,
		live:     make([]int64, len(set.sealed)),
		first:    target.first,
		maxBytes: l.segmentBytes(),
		budget:   l.rewriteBudget(),
	}
	l.mu.Lock()
	for i, g := range set.sealed {
		dead := l.removableLocked(g)
		c.live[i] = target.liveBytes(g, &dead)
	}
	full := l.mu.spareErr != nil
	l.mu.Unlock()

	from, tooLarge := c.bestCandidate(minDeadShare)
	n := 1
	switch {
	case from < 0 && tooLarge:
		return run{}, fmt.Errorf("revlog: not enough free space to rewrite a segment: %w", vfs.ErrNoSpace)
	case from >= 0 && c.live[from] == 0:
		// The segment has no live records, so it only needs to be deleted.
	case from >= 0:
		from, n = c.widen(from)
	case full: // merging frees almost nothing
		return run{}, nil
	default:
		from = c.outdated(l.opts.Keys)
		if from >= 0 {
			from, n = c.widen(from)
		} else {
			from, n = c.smallRun()
		}
	}
	if n == 0 {
		return run{}, nil
	}
	r := run{from: from, n: n}
	l.mu.Lock()
	for _, g := range set.sealed[from : from+n] {
		r.dead = append(r.dead, l.removableLocked(g))
	}
	l.mu.Unlock()
	return r, nil
}

// rewriteBudget estimates how many bytes a rewrite may take: most of the free space, since
// it also writes a sidecar, or the size of a spare.
func (l *Log) rewriteBudget() int64 {
	free, err := l.opts.FS.FreeBytes(l.opts.Dir)
	if err != nil {
		return math.MaxInt64 // the rewrite will fail if there is no free space
	}
	budget := free / 4 * 3
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, sf := range l.mu.spares {
		budget = max(budget, sf.capacity)
	}
	return budget
}

// choice holds the inputs for choosing a run.
type choice struct {
	sealed   []*segment
	live     []int64 // for each segment, the size that its live records would have in a new segment
	first    int64   // offset of the first record in a new segment
	maxBytes int64   // size of a new segment
	budget   int64   // disk space that a rewrite may use
}

// bestCandidate returns the segment whose rewrite would free the largest share of its bytes, among
// those whose live records fit in the budget. It returns -1 if no share reaches minShare. tooLarge
// reports whether a candidate was skipped because it did not fit.
func (c *choice) bestCandidate(minShare float64) (best int, tooLarge bool) {
	best, bestShare := -1, 0.0
	for i, g := range c.sealed {
		records := g.info.Bytes - firstRecord(g.file.key)
		share := float64(records-c.live[i]) / float64(records)
		if share <= bestShare || share < minShare {
			continue
		}
		if c.live[i] > 0 && c.first+c.live[i] > c.budget {
			tooLarge = true
			continue
		}
		best, bestShare = i, share
	}
	return best, tooLarge
}

// outdated returns the first segment whose data key is outdated and that fits in the budget, or -1
// if there is none.
func (c *choice) outdated(keys *encryption.Keys) int {
	for i, g := range c.sealed {
		if keys.Outdated(g.file.key.Number()) && c.first+c.live[i] <= c.budget {
			return i
		}
	}
	return -1
}

// widen adds small neighbors to segment i as long as the result fits in one segment and in
// the budget.
func (c *choice) widen(i int) (from, n int) {
	total := c.first + c.live[i]
	fits := func(k, first, last int) bool {
		return c.live[k] <= c.maxBytes/4 && total+c.live[k] <= min(c.maxBytes, c.budget) &&
			c.sealed[last].info.Last.Main-c.sealed[first].info.First.Main <= math.MaxUint32
	}
	from, to := i, i+1
	for to < len(c.sealed) && fits(to, from, to) {
		total += c.live[to]
		to++
	}
	for from > 0 && fits(from-1, from-1, to-1) {
		from--
		total += c.live[from]
	}
	return from, to - from
}

// smallRun finds small neighboring segments. n is 0 if there are none.
func (c *choice) smallRun() (from, n int) {
	for i := range c.sealed {
		if c.live[i] > c.maxBytes/4 {
			continue
		}
		if from, n := c.widen(i); n > 1 {
			return from, n
		}
	}
	return 0, 0
}

// rewrite copies the live records of a run into a new, durable segment with a sidecar.
// It returns nil if there is no live record.
func (l *Log) rewrite(ctx context.Context, run []*segment, dead []marks, limiter func(int)) (*segment, error) {
	target, live := l.layout(), int64(0)
	for i, g := range run {
		live += target.liveBytes(g, &dead[i])
	}
	if live == 0 {
		return nil, nil
	}
	sf, err := l.rewriteFile(target.first + live)
	if err != nil {
		return nil, err
	}
	c := copier{
		log:     l,
		ctx:     ctx,
		file:    sf,
		limiter: limiter,
		off:     firstRecord(sf.key),
		side:    newSidecarBuilder(sf.id, sf.key),
	}
	if err := l.fill(&c, run, dead); err != nil {
		return nil, errors.Join(err, sf.close(), l.removeSegment(sf.id))
	}
	size := c.off
	sf.write.written, sf.synced = size, size
	if sf.mapping.Load() == nil { // a spare is already mapped
		l.mapFile(sf, size)
	}
	return &segment{
		source: source{file: sf, tab: c.side.tab, end: size, tailOff: size},
		info: SegmentInfo{
			ID: sf.id, Bytes: size, Records: int64(len(c.side.tab.pos)), Sealed: true,
			First: c.side.tab.first(), Last: c.side.tab.last(),
		},
		dead: &deadSet{},
	}, nil
}

// fill writes the new segment and its sidecar and syncs both.
func (l *Log) fill(c *copier, run []*segment, dead []marks) error {
	for i, g := range run {
		if err := c.copySegment(g, &dead[i]); err != nil {
			return err
		}
	}
	if err := c.flush(); err != nil {
		return err
	}
	if c.off != c.file.capacity { // a spare, or Keys.Set was called meanwhile
		if err := c.file.f.Truncate(c.off); err != nil {
			return err
		}
	}
	if err := l.syncFile(c.file.f); err != nil {
		return err
	}
	err := l.writeSidecar(c.file.id, c.side.finish())
	c.file.finished = err == nil
	if errors.Is(err, vfs.ErrNoSpace) {
		return nil // the housekeeper writes it when the old segments are deleted
	}
	return err
}

// copier copies records to a new segment, unchanged and with their checksums, but encrypted
// under the key of that segment.
type copier struct {
	log     *Log
	ctx     context.Context
	file    *segFile
	limiter func(int)
	buf     []byte
	off     int64 // file offset of buf
	side    *sidecarBuilder
}

// copySegment copies the records of g that are not in d, and checks them.
func (c *copier) copySegment(g *segment, d *marks) error {
	in, r := recordReader{src: &g.source, limiter: c.limiter}, Record{}
	for i := range g.tab.pos {
		if d.has(i) {
			continue
		}
		if err := c.ctx.Err(); err != nil {
			return err
		}
		raw, err := in.whole(i, &r)
		if err != nil {
			return err
		}
		if need := len(raw) + int(overhead(c.file.key)); len(c.buf)+need > cap(c.buf) {
			if err := c.flush(); err != nil {
				return err
			}
			if cap(c.buf) < need {
				c.buf = make([]byte, 0, max(WritebackBytes, need))
			}
		}
		if c.file.key == nil {
			c.buf = append(c.buf, raw...)
		} else {
			c.buf = encryptRecord(c.buf, c.file.key, raw, len(r.KV))
		}
		c.side.add(&r.Meta, int64(len(raw)))
	}
	return nil
}

func (c *copier) flush() error {
	if len(c.buf) == 0 {
		return nil
	}
	c.limiter(len(c.buf))
	if err := c.log.writeChunks(c.file.f, c.buf, c.off); err != nil {
		return err
	}
	c.off += int64(len(c.buf))
	c.buf = c.buf[:0]
	return nil
}

// replace installs the new segment in place of the run, and copies the marks made since the
// rewrite began.
func (l *Log) replace(run []*segment, dead []marks, out *segment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if out != nil {
		l.mu.onDisk[out.file.id] = out.file
	}
	if l.mu.dropped {
		// The log was retired, so the new segment is not needed.
		if out != nil {
			l.mu.idle = append(l.mu.idle, out.file)
		}
		return
	}
	set := l.mu.set
	// Segments may have been sealed after the run in the meantime. Only Reclaim changes the segments
	// before the run, and only one Reclaim runs at a time.
	from := set.lowerBound(run[0].info.First)
	if set.sealed[from] != run[0] || set.sealed[from+len(run)-1] != run[len(run)-1] {
		panic("revlog: the segments changed under a rewrite")
	}
	for i, g := range run {
		g.dead.since(&dead[i], func(k int) { markIn(&out.source, out.dead, g.tab.rev(k)) })
	}
	l.installLocked(set.replaced(from, len(run), out), set.active)
}
