package sim

import (
	"bytes"
	"context"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/wal"
)

// This file contains the random faults that fill a disk or damage files that were already synced.
//
// Raft assumes that synced data stays intact, so the damage is limited in two ways. Within these limits, the
// cluster must still keep all of its guarantees:
//
//   - Only one member has damaged files at a time, so the others hold a copy of everything.
//   - The raft log is damaged only before the last entry known to be durable. Damage after that
//     entry looks like a write that a power cut interrupted, and no member could detect it.

const (
	raftLogDir      = memberDir + "/wal"
	repairedMessage = "a damaged file is repaired"
)

// A volume represents a file system. It reports whether the named file or directory is on that file system.
type volume func(name string) bool

func wholeDisk(string) bool        { return true }
func raftLogDisk(name string) bool { return strings.HasPrefix(name, raftLogDir) }
func dataDisk(name string) bool    { return !raftLogDisk(name) }

// keepFull simulates another program that takes all free space on a volume, including any space that the member
// frees.
func (b *node) keepFull(v volume) (end func()) {
	b.c.journal.note("another program keeps a disk of %s full: raft log %v, data %v", b.name, v(raftLogDir), v(dataDir))
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	b.starved = true
	b.disk.KeepFull(v)
	return func() {
		b.c.mu.Lock()
		defer b.c.mu.Unlock()
		b.disk.KeepFull(nil)
	}
}

// shrinkDisk limits the disk to between 8 and 512 MiB. That is many times more than a history writes, so the
// member must keep working.
func (b *node) shrinkDisk(rng *rand.Rand) {
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	b.capacity = 8 << 20 << rng.IntN(7)
	b.disk.SetQuota(b.capacity)
	b.c.journal.note("the disk of %s has a size of %d MiB", b.name, b.capacity>>20)
}

// A corruption damages a file at an offset.
type corruption struct {
	verb  string
	apply func(disk *memfs.Mem, name string, offset int64) error
}

var (
	flipBit = corruption{"flipped a bit of", func(disk *memfs.Mem, name string, offset int64) error {
		return disk.Corrupt(name, offset, 1<<(offset%8))
	}}
	truncate = corruption{"truncated", (*memfs.Mem).CutShort}
)

// damageRunning returns a fault that damages a file while its member runs.
func damageRunning(how corruption) func(*history, *rand.Rand) func() {
	return func(h *history, rng *rand.Rand) func() {
		if b := h.chooseDamaged(rng); b != nil {
			b.damageFile(rng, how)
		}
		return nil
	}
}

// damageStopped returns a fault that stops a member, damages one of its files, and starts it again.
func damageStopped(how corruption) func(*history, *rand.Rand) func() {
	return func(h *history, rng *rand.Rand) func() {
		b := h.chooseDamaged(rng)
		if b == nil {
			return nil
		}
		if rng.IntN(2) == 0 {
			b.stop()
			h.c.until(2*time.Second, b.hasEnded) // other faults may delay the shutdown
		} else {
			cut(rng, b)
		}
		b.damageFile(rng, how)
		return b.revive
	}
}

// chooseDamaged returns the member whose files may be damaged now, or nil if there is none.
func (h *history) chooseDamaged(rng *rand.Rand) *node {
	if !h.mayDamage || h.changing.Load() {
		return nil
	}
	b := h.c.damagedNode()
	if b == nil {
		b = h.c.either(rng)
		b.allowDamage()
	}
	return b
}

// allowDamage designates b as the one member whose files may be damaged. It returns false if another member has
// already been designated.
func (b *node) allowDamage() bool {
	if other := b.c.damagedNode(); other != nil {
		return other == b
	}
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	b.damaged = true
	return true
}

// damagedNode returns the member whose files have been damaged, or nil. A member counts as damaged until it is
// replaced, because even after a repair, damage can remain in files that are read only during some startups.
func (c *cluster) damagedNode() *node {
	for _, b := range c.present() {
		if b.isDamaged() {
			return b
		}
	}
	return nil
}

// damageable lists the suffixes of the files that may be damaged. Repeating a suffix makes it more likely to be
// chosen.
var damageable = []string{".wal", ".wal", ".wal", ".seg", ".seg", ".seg", ".ckpt", ".ckpt", ".idx", ".index",
	"/scrub", "/keyring"}

// damageFile damages the synced part of a random file.
func (b *node) damageFile(rng *rand.Rand, how corruption) {
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	synced := b.disk.CrashClone(memfs.CrashLose, 0)
	suffix := damageable[rng.IntN(len(damageable))]
	names := filesBelow(synced, memberDir)
	names = slices.DeleteFunc(names, func(n string) bool { return !strings.HasSuffix(n, suffix) })
	rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for _, name := range names {
		content, _ := vfs.ReadFile(synced, name, 1<<30) // an unreadable file is skipped below
		limit := int64(len(bytes.TrimRight(content, "\x00")))
		if suffix == ".wal" {
			limit = lastMarkedEntries(synced)[name].Offset
		}
		if limit > 0 && b.corruptLocked(how, name, rng.Int64N(limit)) {
			return
		}
	}
}

// corruptLocked damages a file at the given offset. It returns false if the member has deleted or truncated the
// file since its last sync.
func (b *node) corruptLocked(how corruption, name string, offset int64) bool {
	if err := how.apply(b.disk, name, offset); err != nil {
		return false
	}
	b.c.journal.note("%s %s of %s at byte %d", how.verb, name, b.name, offset)
	return true
}

// lastMarkedEntries returns, for each raft log file, the position of the last entry that the log's mark shows to
// be durable. It stops reading at the first damaged record.
func lastMarkedEntries(disk vfs.FS) map[string]wal.Record {
	last := map[string]wal.Record{}
	mark, err := wal.ReadMark(disk, path.Join(snapDir, wal.MarkName))
	if err != nil {
		return last
	}
	_, _ = wal.Verify(disk, raftLogDir, func(r wal.Record) error {
		if r.Entry != nil && r.Entry.GetIndex() <= uint64(mark.Index) {
			last[path.Join(raftLogDir, r.File)] = wal.Record{Offset: r.Offset, Bytes: r.Bytes}
		}
		return nil
	})
	return last
}

// filesBelow returns the files in a directory tree, sorted by name.
func filesBelow(disk vfs.FS, dir string) (files []string) {
	names, _ := disk.List(dir) // a missing directory has no files
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := disk.Stat(name)
		if err == nil && info.IsDir {
			files = append(files, filesBelow(disk, name)...)
		} else {
			files = append(files, name)
		}
	}
	return files
}

// resolveDamage runs after all faults have ended. The damaged member must either repair itself or report that it
// cannot, in which case the test replaces it.
func (h *history) resolveDamage() {
	c := h.c
	b := c.damagedNode()
	if b == nil {
		return
	}
	c.mu.Lock()
	b.exits = 0
	c.mu.Unlock()
	since := b.clock.Now()
	var failure error
	var unrepaired []*keelsonv1.Damage
	resolved := c.must(b.name+" to repair itself or to ask for help", func() bool {
		c.mu.Lock()
		// Wait for a second exit, because the first startup may have begun during the faults.
		if b.exits >= 2 {
			failure = b.failure
		}
		c.mu.Unlock()
		if failure != nil {
			return true
		}
		b.revive()
		l := b.process.Load()
		if l == nil || !l.serves() || l.Server.IsLearner() {
			return false
		}
		status := l.scrubStatus()
		// Wait for a scrub that began after the last damage. Request the scrub explicitly, because a jump of the
		// wall clock may have delayed the scheduled one.
		completed := time.UnixMilli(status.CompleteUnixMs)
		if completed.Before(since.Add(time.Second)) || completed.After(b.clock.Now()) {
			_, _ = l.Scrub.ScrubNow(operator.context(context.Background()), nil) // if this fails, the wait times out
			passTime(context.Background(), time.Second)
			return false
		}
		unrepaired = slices.DeleteFunc(status.Damage, func(d *keelsonv1.Damage) bool { return d.Repair != "" })
		return true
	})
	switch {
	case !resolved:
	case failure != nil:
		advises := func(step string) bool { return strings.Contains(failure.Error(), step) }
		if !slices.ContainsFunc(nextSteps, advises) && !advises("replace the disk") {
			c.problem("%s keeps exiting with an error that does not say what to do: %v", b.name, failure)
		}
		h.replace(b)
	case len(unrepaired) > 0:
		c.journal.note("%s reports that it could not repair %s", b.name, unrepaired[0].File)
		h.replace(b)
	}
}

// replace replaces a member that has a bad disk, as an operator would.
func (h *history) replace(old *node) {
	old.powerCut(memfs.CrashLose)
	h.c.remove(old)
	if b := h.join(); b != nil {
		h.c.promote(b)
	}
}

func (l *process) scrubStatus() *keelsonv1.ScrubStatusResponse {
	status, err := l.Scrub.ScrubStatus(operator.context(context.Background()), nil)
	if err != nil {
		l.node.c.problem("scrub status of %s: %v", l.node.name, err)
		return &keelsonv1.ScrubStatusResponse{}
	}
	return status
}

// checkNoFalseDamage checks that the scrub reported no damage on members whose files were never damaged.
func (c *cluster) checkNoFalseDamage() {
	for _, b := range c.present() {
		l := b.process.Load()
		if l == nil || b.isDamaged() {
			continue
		}
		for _, d := range l.scrubStatus().Damage {
			c.problem("%s reports damage in %s, which was not damaged: %s", b.name, d.File, d.Reason)
		}
	}
}

// TestRandomDamage runs histories with frequent damage until it has seen both kinds of repair: the scrub rewriting
// a file, and a member restoring itself from the leader's snapshot.
func TestRandomDamage(t *testing.T) {
	skipIfShort(t)
	only := []string{"bit flip in a running member", "truncation in a running member", "bit flip in a stopped member",
		"truncation in a stopped member", "power cut of one", "compaction"}
	var byScrub, byLeader bool
	for seed := uint64(1); seed <= 30 && !t.Failed(); seed++ {
		_, j := judge(t, script{seed: seed, members: 3, steps: 4, damage: true, only: only})
		lines := j.newest(journalLines)
		byScrub = byScrub || strings.Contains(lines, "written again")
		byLeader = byLeader || j.count("this member needs the state of the leader") > 0
		if byScrub && byLeader {
			return
		}
	}
	t.Errorf("the scrub repaired a file: %v; the leader repaired a member: %v; want both", byScrub, byLeader)
}
