package wal

import (
	"bytes"
	"errors"
	"maps"
	"path"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/storage/encryption"
)

// keysOf returns data keys 1 to n of a member. New files use key number current, and files
// under older keys are outdated.
func keysOf(member byte, n, current uint32) *encryption.Keys {
	k := new(encryption.Keys)
	setKeys(k, member, n, current)
	return k
}

func setKeys(k *encryption.Keys, member byte, n, current uint32) {
	all := make([]encryption.DataKey, n)
	for i := range all {
		all[i].Number = uint32(i + 1)
		copy(all[i].Secret[:], bytes.Repeat([]byte{member, byte(i)}, 16))
	}
	k.Set(all, current, current, nil)
}

// TestWithKeys repeats tests of other files with encryption.
func TestWithKeys(t *testing.T) {
	suiteKeys = keysOf(1, 1, 1)
	defer func() { suiteKeys = nil }()
	for name, test := range map[string]func(*testing.T){
		"CrashAtEveryStep":                  TestCrashAtEveryStep,
		"EveryCutOfTheTail":                 TestEveryCutOfTheTail,
		"TornTailIsKeptAside":               TestTornTailIsKeptAside,
		"RepairOnAFullDisk":                 TestRepairOnAFullDisk,
		"EveryFlippedBitIsFound":            TestEveryFlippedBitIsFound,
		"DamageLeavesFilesAlone":            TestDamageLeavesFilesAlone,
		"DamagedLengthIsNotATornWrite":      TestDamagedLengthIsNotATornWrite,
		"ReadEntriesAcrossSegments":         TestReadEntriesAcrossSegments,
		"ReadingDamagedEntries":             TestReadingDamagedEntries,
		"ReleaseGivesUpAndDeletes":          TestReleaseGivesUpAndDeletes,
		"ReadingWhileAppendingAndReleasing": TestReadingWhileAppendingAndReleasing,
		"RoundTripOverManySegments":         TestRoundTripOverManySegments,
		"LaterEntryOverridesEarlierOnes":    TestLaterEntryOverridesEarlierOnes,
		"SnapshotOfALeaderReplacesTheLog":   TestSnapshotOfALeaderReplacesTheLog,
		"StateNewerThanTheLogReplacesIt":    TestStateNewerThanTheLogReplacesIt,
		"Origin":                            TestOrigin,
		"FullDiskIsSeenOneSegmentAhead":     TestFullDiskIsSeenOneSegmentAhead,
		"FreeSpace":                         TestFreeSpace,
		"BatchLargerThanASegment":           TestBatchLargerThanASegment,
		"StorageFaultIsFinal":               TestStorageFaultIsFinal,
		"LogGrowsWithoutASpare":             TestLogGrowsWithoutASpare,
		"AppendDoesNotAllocate":             TestAppendDoesNotAllocate,
	} {
		t.Run(name, test)
	}
}

// marked returns entries whose data can be searched for.
func marked(first, last base.Index) []*raftpb.Entry {
	ents := entriesOf(first, last, 1, 0)
	for _, e := range ents {
		e.Data = bytes.Repeat([]byte("a secret "), 20)
	}
	return ents
}

// filesOf returns the content of all files of the log.
func filesOf(t testing.TB, disk vfs.FS) map[string]string {
	t.Helper()
	names, err := disk.List(testDir)
	must(t, err)
	files := map[string]string{}
	for _, name := range names {
		files[name] = string(readFile(t, disk, path.Join(testDir, name)))
	}
	return files
}

// wantNoSecret checks that no file contains entry data in plaintext, and that the given kind of file exists.
func wantNoSecret(t testing.TB, disk vfs.FS, kind string) {
	t.Helper()
	found := false
	for name, content := range filesOf(t, disk) {
		found = found || strings.HasSuffix(name, kind)
		if strings.Contains(content, "secret") {
			t.Errorf("file %s contains plaintext", name)
		}
	}
	if !found {
		t.Errorf("there is no %s file", kind)
	}
}

// tear removes a sector of the last record, as a crash does.
func tear(t testing.TB, disk vfs.FS, w *WAL) {
	t.Helper()
	must(t, w.Append(nil, entriesOf(w.LastIndex()+1, w.LastIndex()+1, 1, 1500), true))
	name, end := w.tail.seg.name, w.tail.off
	must(t, w.Close())
	f, err := disk.OpenReadWrite(name)
	must(t, err)
	_, err = f.WriteAt(make([]byte, sectorBytes), end/sectorBytes*sectorBytes-sectorBytes)
	must(t, errors.Join(err, f.Close()))
}

// TestNoPlaintext checks that no file of an encrypted log contains entry data in plaintext.
func TestNoPlaintext(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	opts.Keys = keysOf(1, 1, 1)
	w := mustCreate(t, opts)
	for i := base.Index(1); w.tail.seg.seq < 3; i += 2 {
		must(t, w.Append(state(1, 1, uint64(i)), marked(i, i+1), true))
	}
	last := w.LastIndex()
	tear(t, disk, w)
	wantNoSecret(t, disk, segmentSuffix)
	w, r := mustOpen(t, opts, Position{})
	wantEntries(t, r.Entries, marked(1, last))
	awaitSpare(w)
	wantNoSecret(t, disk, brokenSuffix)
	wantNoSecret(t, disk, spareSuffix)
}

// TestIdleMemberIsConverted checks that a plaintext log, including a copy of a broken segment, is replaced
// even if no new entry is written and the number of files is unlimited.
func TestIdleMemberIsConverted(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	w := mustCreate(t, opts)
	must(t, w.Append(state(1, 1, 9), marked(1, 30), true))
	must(t, w.Append(state(1, 1, 9), marked(31, 40), true))
	tear(t, disk, w)
	w, _ = mustOpen(t, opts, Position{})
	tear(t, disk, w)
	before, err := KeyUses(disk, testDir)
	must(t, err)
	if before[0].Files != 3 || len(before) != 1 {
		t.Fatalf("key uses before the conversion = %+v, want only 3 plaintext files", before)
	}

	opts.Keys = keysOf(1, 1, 1)
	w, r := mustOpen(t, opts, Position{Index: 20, Term: 1, Followed: true})
	wantEntries(t, r.Entries, marked(21, 40))
	first := w.Outdated()
	if first != 41 {
		t.Fatalf("Outdated() = %d, want 41", first)
	}
	must(t, w.SaveSnapshot(40, 1, voters(1)))
	must(t, w.ReleaseTo(first))
	awaitSpare(w)
	wantNoSecret(t, disk, segmentSuffix)
	after, err := KeyUses(disk, testDir)
	must(t, err)
	if after[1].Files != 1 || after[1].Bytes < 4096 || len(after) != 1 || w.Outdated() != 0 {
		t.Fatalf("key uses after the conversion = %+v, want only 1 file under key 1 and nothing outdated", after)
	}
	from := Position{Index: 40, Term: 1, Followed: true}
	w, r = mustReopen(t, &w, opts, from)
	wantEntries(t, r.Entries, nil)
	if term, err := w.Term(40); w.FirstIndex() != 41 || w.LastIndex() != 40 || term != 1 || err != nil {
		t.Fatalf("got entries %d to %d and Term(40) = %d, %v; want 41 to 40 and 1, nil",
			w.FirstIndex(), w.LastIndex(), term, err)
	}
	must(t, w.Append(nil, marked(41, 42), true))
	_, r = mustReopen(t, &w, opts, from)
	wantEntries(t, r.Entries, marked(41, 42))

	// Switch to another data key while only checkpoint records are being written.
	must(t, w.SaveSnapshot(42, 1, voters(1)))
	setKeys(opts.Keys, 1, 2, 2)
	awaitSpare(w)
	must(t, w.SaveSnapshot(42, 1, voters(1)))
	must(t, w.ReleaseTo(w.Outdated()))
	if uses, err := KeyUses(disk, testDir); err != nil || len(uses) != 1 || uses[2].Files != 1 {
		t.Fatalf("KeyUses after a rotation = %+v, %v; want only one file, under key 2", uses, err)
	}
	infos, err := Segments(disk, testDir)
	must(t, err)
	must(t, disk.Corrupt(path.Join(testDir, infos[0].Name), 20, 1))
	if uses, err := KeyUses(disk, testDir); err != nil || uses[0].Files != 1 {
		t.Fatalf("KeyUses with a damaged header = %+v, %v; want one file under key 0", uses, err)
	}
}

// TestCrashWhileConverting cuts the power at every step of the first startup with encryption, and at every
// step of releasing the plaintext segments.
func TestCrashWhileConverting(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	w := mustCreate(t, opts)
	must(t, w.Append(state(1, 1, 5), marked(1, 5), true))
	must(t, w.Close())
	opts.Keys = keysOf(1, 1, 1)
	from := Position{Index: 5, Term: 1, Followed: true}
	disk.OnOp(func(n int, op memfs.Op, name string) {
		for seed := range uint64(8) {
			opts := opts
			opts.FS = disk.CrashClone(memfs.CrashRandom, seed+uint64(n)*8)
			w, _, err := Open(opts, from)
			if err != nil {
				t.Errorf("power lost before step %d (%v %s), seed %d: %v", n, op, path.Base(name), seed, err)
				continue
			}
			if term, err := w.Term(5); w.LastIndex() != 5 || term != 1 {
				t.Errorf(
					"power lost before step %d (%v %s), seed %d: last entry %d, term %d, %v; want 5, 1, nil",
					n,
					op,
					path.Base(name),
					seed,
					w.LastIndex(),
					term,
					err,
				)
			}
			must(t, w.Close())
		}
	})
	w, _ = mustOpen(t, opts, from)
	must(t, w.SaveSnapshot(5, 1, voters(1)))
	must(t, w.ReleaseTo(w.Outdated()))
	must(t, w.Close())
	disk.OnOp(nil)
	wantNoSecret(t, disk, segmentSuffix)
}

// TestKeysChangeWhileWriting enables encryption, rotates the key and disables encryption. After each
// change, the next batch must be in a new segment and everything must be readable.
func TestKeysChangeWhileWriting(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	opts.Keys = new(encryption.Keys)
	w := mustCreate(t, opts)
	must(t, w.Append(state(1, 1, 0), marked(1, 3), true))
	last := base.Index(3)
	for i, current := range []uint32{1, 2, 0, 2} {
		setKeys(opts.Keys, 1, 2, current)
		awaitSpare(w)
		must(t, w.Append(nil, marked(last+1, last+3), true))
		last += 3
		if got := w.tail.seg; got.key.Number() != current || got.seq != uint64(i+1) || got.first != last-2 {
			t.Fatalf("current data key %d: the tail is segment %d under key %d, want segment %d under the current key",
				current, got.seq, got.key.Number(), i+1)
		}
		must(t, w.Append(nil, marked(last+1, last+1), true))
		last++
		if w.tail.seg.seq != uint64(i+1) {
			t.Fatal("the log started an unnecessary segment")
		}
	}
	uses, err := KeyUses(disk, testDir)
	must(t, err)
	if uses[0].Files != 2 || uses[1].Files != 1 || uses[2].Files != 2 {
		t.Errorf("key uses = %+v, want 2, 1 and 2 files under keys 0, 1 and 2", uses)
	}
	got, err := w.ReadEntries(1, last+1, 1<<20)
	must(t, err)
	wantEntries(t, got, marked(1, last))
	_, r := mustReopen(t, &w, opts, Position{})
	wantEntries(t, r.Entries, marked(1, last))
	if w.tail.seg.seq != 4 {
		t.Error("reopening the log created an unnecessary segment")
	}
	must(t, w.ReleaseTo(w.Outdated()))
	if uses, err = KeyUses(disk, testDir); err != nil || len(uses) != 1 || uses[2].Files != 1 {
		t.Errorf("KeyUses after ReleaseTo = %+v, %v; want only one file, under key 2", uses, err)
	}
}

// TestNoSpaceForTheNextKey checks that on a full disk an encrypted segment stays in use under the old key,
// but a plaintext segment does not stay in use.
func TestNoSpaceForTheNextKey(t *testing.T) {
	for _, c := range []struct{ before, after uint32 }{{1, 2}, {1, 0}, {0, 1}} {
		disk := newDisk(t)
		opts := testOptions(disk)
		opts.Keys = keysOf(1, 2, c.before)
		w := mustCreate(t, opts)
		must(t, w.Append(state(1, 1, 0), marked(1, 1), true))
		must(t, w.Close())
		disk.SetQuota(disk.UsedBytes())
		setKeys(opts.Keys, 1, 2, c.after)
		w, _, err := Open(opts, Position{})
		if c.before == 0 {
			if !errors.Is(err, vfs.ErrNoSpace) {
				t.Errorf("Open of a plaintext log: error = %v, want ErrNoSpace", err)
			}
			disk.SetQuota(0)
			w, _ = mustOpen(t, opts, Position{})
			must(t, w.Close())
			continue
		}
		must(t, err)
		must(t, w.Append(nil, marked(2, 2), true))
		disk.SetQuota(0)
		awaitSpare(w)
		w.spare.retry()
		awaitSpare(w)
		must(t, w.Append(nil, marked(3, 3), true))
		if w.tail.seg.seq != 1 || w.tail.seg.key.Number() != c.after {
			t.Errorf("%+v: the tail is segment %d under data key %d, want segment 1 under key %d",
				c, w.tail.seg.seq, w.tail.seg.key.Number(), c.after)
		}
		_, r := mustReopen(t, &w, opts, Position{})
		wantEntries(t, r.Entries, marked(1, 3))
	}
}

// TestKeyErrors checks that each reason why a log cannot be decrypted has its own error, and no file
// changes, although there is a torn write to truncate and a spare to delete.
func TestKeyErrors(t *testing.T) {
	own := keysOf(1, 2, 2)
	logOf := func(member byte, from base.Index) *memfs.Mem {
		disk := newDisk(t)
		opts := testOptions(disk)
		opts.Keys = keysOf(member, 2, 2)
		w := mustCreate(t, opts)
		for i := from; w.tail.seg.seq < 2; i++ {
			must(t, w.Append(state(1, 1, 0), entriesOf(i, i, 1, 170), true))
		}
		tear(t, disk, w)
		writeFile(t, disk, path.Join(testDir, "0.tmp"), []byte("spare"))
		return disk
	}
	segment := func(disk vfs.FS, i int) string {
		infos, err := Segments(disk, testDir)
		must(t, err)
		return path.Join(testDir, infos[i].Name)
	}
	var damage *CorruptError
	var missing *encryption.MissingKeyError
	isDamage := func(err error) bool { return errors.As(err, &damage) }
	for _, c := range []struct {
		name   string
		keys   *encryption.Keys
		change func(disk *memfs.Mem)
		is     func(error) bool
		says   string
	}{
		{"intact", own, func(*memfs.Mem) {}, func(err error) bool { return err == nil }, ""},
		{"no keys", nil, func(*memfs.Mem) {}, func(err error) bool { return errors.As(err, &missing) }, "there is no keyring"},
		{"older keyring", keysOf(1, 1, 1), func(*memfs.Mem) {}, func(err error) bool { return errors.As(err, &missing) }, "bring back the keyring"},
		{"wrong key", keysOf(2, 2, 2), func(*memfs.Mem) {}, func(err error) bool { return errors.Is(err, encryption.ErrWrongKey) }, "bring back the keyring"},
		{"flipped bit", own, func(disk *memfs.Mem) { must(t, disk.Corrupt(segment(disk, 1), 500, 1)) }, isDamage, "check the disk"},
		{"flipped bit in the key record", own, func(disk *memfs.Mem) { must(t, disk.Corrupt(segment(disk, 0), 100, 1)) }, isDamage, "check the disk"},
		{"segment of another member", own, func(disk *memfs.Mem) {
			other := logOf(2, 1)
			writeFile(t, disk, segment(disk, 1), readFile(t, other, segment(other, 1)))
		}, isDamage, "does not continue"},
		{"changed by somebody who knows the format", own, func(disk *memfs.Mem) { forge(t, disk, segment(disk, 2)) },
			func(err error) bool { return errors.Is(err, encryption.ErrChanged) }, "changed or exchanged"},
	} {
		disk := logOf(1, 1)
		c.change(disk)
		before := filesOf(t, disk)
		opts := testOptions(disk)
		opts.Keys = c.keys
		w, _, err := Open(opts, Position{})
		if !c.is(err) || err != nil && !strings.Contains(err.Error(), c.says) ||
			c.says != "check the disk" && c.says != "does not continue" && isDamage(err) {
			t.Errorf("%s: Open error = %v, want the expected kind, containing %q", c.name, err, c.says)
		}
		if err == nil {
			must(t, w.Close())
		} else if !maps.Equal(filesOf(t, disk), before) {
			t.Errorf("%s: the failed Open changed the files", c.name)
		}
		_, err = Decrypt(disk, testDir, c.keys, nil)
		if c.keys != nil && !c.is(err) {
			t.Errorf("%s: Decrypt returned the wrong kind of error: %v", c.name, err)
		}
		if _, err = Verify(
			disk,
			testDir,
			nil,
		); (err == nil) == isDamage(err) ||
			isDamage(err) != (c.says == "check the disk" || c.says == "does not continue") {
			t.Errorf("%s: Verify error = %v, want a CorruptError if the log is damaged and nil otherwise", c.name, err)
		}
	}
}

// forge changes one encrypted byte of the first entry and recomputes all checksums.
func forge(t testing.TB, disk vfs.FS, name string) {
	t.Helper()
	f, err := disk.Open(name)
	must(t, err)
	s := &scanner{}
	must(t, s.open(f))
	var out []byte
	var sum chain
	changed := false
	for {
		r, ok, err := s.next()
		if !ok {
			if !errors.As(err, new(*badFrame)) { // the torn write
				must(t, err)
			}
			break
		}
		data := bytes.Clone(r.data)
		if r.kind == KindEncryptedEntry && !changed {
			data[len(data)-1] ^= 1
			changed = true
		}
		if r.kind == KindCRC {
			sum = chain(r.crc)
		}
		sum = sum.add(data)
		out = appendRecord(out, r.kind, sum, data, nil)
	}
	must(t, f.Close())
	writeFile(t, disk, name, out)
}

// TestDecrypt checks that entry data is readable with keys, and that the fields raft needs are
// readable without them.
func TestDecrypt(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	opts.Keys = keysOf(1, 1, 1)
	w := mustCreate(t, opts)
	ents := append(marked(1, 2), entry(3, 1, 0))
	ents[0].Type = raftpb.EntryConfChange.Enum()
	must(t, w.Append(nil, ents, true))
	must(t, w.Close())
	for _, keys := range []*encryption.Keys{nil, opts.Keys} {
		var got []*raftpb.Entry
		_, err := Decrypt(disk, testDir, keys, func(r Record) error {
			if r.Entry != nil {
				got = append(got, r.Entry)
			}
			return nil
		})
		must(t, err)
		if keys == nil {
			for i, e := range got {
				if e.GetIndex() != uint64(i+1) || e.GetType() != ents[i].GetType() || e.Data != nil {
					t.Errorf("entry %d read without keys = %v, want its index and type but no data", i+1, e)
				}
			}
			continue
		}
		wantEntries(t, got, ents)
	}
}

// TestForgedEntry checks that someone without the key can neither add an entry to an encrypted segment nor
// cancel one by overriding it with an entry that has no data.
func TestForgedEntry(t *testing.T) {
	for _, forged := range []*raftpb.Entry{marked(3, 3)[0], entry(2, 1, 0)} {
		opts := testOptions(newDisk(t))
		opts.Keys = keysOf(1, 1, 1)
		w := mustCreate(t, opts)
		must(t, w.Append(nil, marked(1, 2), true))
		w.tail.buf = w.tail.buf[:0]
		w.encodeLocked(KindEntry, wire.AppendRaftEntryHead(nil, forged), forged.Data)
		must(t, errors.Join(w.flushLocked(true), w.Close()))
		if w, _, err := Open(opts, Position{}); err == nil {
			t.Errorf("Open accepted a plaintext entry with %d bytes of data, want an error", len(forged.Data))
			must(t, w.Close())
		}
	}
}

// TestStrictKeys checks that strict keys reject a plaintext segment after an encrypted one, whatever follows
// its metadata.
func TestStrictKeys(t *testing.T) {
	for name, change := range map[string]func(disk *memfs.Mem, segment string, head int64){
		"entries": func(*memfs.Mem, string, int64) {},
		"nothing": func(disk *memfs.Mem, segment string, head int64) {
			writeFile(t, disk, segment, readFile(t, disk, segment)[:head])
		},
		"a torn record": func(disk *memfs.Mem, segment string, head int64) {
			writeFile(t, disk, segment, readFile(t, disk, segment)[:head+12])
		},
	} {
		disk := newDisk(t)
		opts := testOptions(disk)
		opts.Keys = keysOf(1, 1, 1)
		w := mustCreate(t, opts)
		must(t, w.Append(nil, marked(1, 2), true))
		setKeys(opts.Keys, 1, 1, 0)
		awaitSpare(w)
		must(t, w.Append(nil, marked(3, 3), true))
		segment := w.tail.seg.name
		must(t, w.Close())
		var head int64
		_, err := Verify(disk, testDir, func(r Record) error {
			if r.Kind == KindMetadata {
				head = r.Offset + r.Bytes
			}
			return nil
		})
		must(t, err)
		change(disk, segment, head)
		setKeys(opts.Keys, 1, 1, 1)
		opts.Keys.SetStrict(true)
		var damage *CorruptError
		if _, _, err := Open(opts, Position{}); !errors.As(err, &damage) || damage.File != segment {
			t.Errorf("a plaintext segment with %s: Open error = %v, want a CorruptError for %s", name, err, segment)
		}
	}
}
