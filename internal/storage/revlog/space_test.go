package revlog

import (
	"context"
	"errors"
	"testing"
	"time"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/testing/fakeclock"
)

// TestSegmentsGrowWithTheLog checks that the preallocated space is proportional to the size of the
// log.
func TestSegmentsGrowWithTheLog(t *testing.T) {
	disk := memfs.NewMem()
	opts := smallOptions(disk)
	opts.SegmentBytes, opts.FirstBytes = 64<<10, 4<<10
	m := newModel(t, mustCreate(t, opts), 1)
	if used := disk.UsedBytes(); used > (1+spares)*opts.FirstBytes {
		t.Fatalf("an empty log uses %d bytes, want at most %d", used, (1+spares)*opts.FirstBytes)
	}
	for m.log.Stats().Bytes < 1<<20 {
		m.write(1, 500)
		st := m.log.Stats()
		ahead, _ := m.log.FreeSpace()
		if ahead > max(3*st.Bytes/sizeShare, 3*opts.FirstBytes) {
			t.Fatalf("%d bytes are preallocated for a log of %d", ahead, st.Bytes)
		}
	}
	if got := m.log.segmentBytes(); got != opts.SegmentBytes {
		t.Fatalf("segmentBytes() of a large log = %d, want %d", got, opts.SegmentBytes)
	}
	must(t, m.log.Close())
}

// TestReclaimOnAFullDisk checks that when every other record is dead, all of the dead records' space is freed,
// even though there is almost no free space for the rewrites.
func TestReclaimOnAFullDisk(t *testing.T) {
	disk := memfs.NewMem()
	fake := fakeclock.New(time.Unix(1, 0))
	opts := smallOptions(disk)
	opts.Clock = fake
	opts.SegmentBytes, opts.FirstBytes = 64<<10, 4<<10
	m := newModel(t, mustCreate(t, opts), 2)
	m.write(300, 500)
	disk.SetQuota(disk.UsedBytes())
	for m.log.SpaceOK() == nil {
		m.write(1, 500)
	}
	before := m.log.Stats()
	kept := m.revs[:0:0]
	for i, rev := range m.revs {
		if i%2 == 0 {
			m.log.MarkDead(rev)
		} else {
			kept = append(kept, rev)
		}
	}
	for range 100 {
		ok, err := m.log.Reclaim(context.Background(), 0.1, nil)
		if err != nil && !errors.Is(err, vfs.ErrNoSpace) {
			t.Fatal(err)
		}
		if !ok && err == nil {
			break
		}
		man := m.log.Capture()
		must(t, m.log.SyncTo(man))
		m.log.Retain(man)
	}
	if after := m.log.Stats(); after.Bytes > before.Bytes*6/10 {
		t.Fatalf("Stats() = %+v, want at most 60%% of the bytes in %+v", after, before)
	}
	fake.Advance(spareRetry)
	must(t, m.log.SpaceOK())
	v := m.log.Publish()
	m.check(v, kept)
	v.Release()
	must(t, m.log.Close())
}
