package revlog

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"maps"
	"path"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption"
	"keelson/internal/testing/fakeclock"
)

// contents returns every file of the directory.
func contents(t *testing.T, fs vfs.FS, dir string) map[string]string {
	t.Helper()
	names, err := fs.List(dir)
	must(t, err)
	all := map[string]string{}
	for _, name := range names {
		b, err := vfs.ReadFile(fs, path.Join(dir, name), 1<<30)
		must(t, err)
		all[name] = string(b)
	}
	return all
}

// rewriteAll rewrites what Reclaim finds, and takes a checkpoint.
func rewriteAll(t *testing.T, l *Log) Manifest {
	t.Helper()
	must(t, l.Rotate())
	for more := true; more; {
		var err error
		more, err = l.Reclaim(context.Background(), 0.5, nil)
		must(t, err)
	}
	man := l.Capture()
	must(t, l.SyncTo(man))
	l.Publish().Release()
	l.Retain(man)
	return man
}

// TestConversion switches encryption on, has everything written again under a new key, and switches
// it off. After each conversion DataKeys has one key, and no file has plaintext unless it should.
func TestConversion(t *testing.T) {
	disk := memfs.NewMem()
	opts := smallOptions(disk)
	opts.Keys = new(encryption.Keys)
	m := newModel(t, mustCreate(t, opts), 1)
	const marker = "/registry/pods/0" // in all keys, and so in all values
	for _, c := range []struct{ oldest, current uint32 }{{1, 1}, {1, 2}, {2, 2}, {0, 0}, {3, 3}} {
		m.fill(m.log.Stats().Segments+3, 300)
		older := m.log.Capture()
		must(t, m.log.SyncTo(older))
		m.log.Retain(older)

		setKeys(opts.Keys, 1, c.oldest, 1, 2, 3, c.current)
		segments := m.log.Stats().Segments
		m.write(1, 300) // goes to a new segment
		if n := m.log.app.file.key.Number(); opts.Keys.Outdated(n) || m.log.Stats().Segments > segments+1 {
			t.Fatalf(
				"%v: new records go to a segment under key %d, there are %d instead of %d",
				c,
				n,
				m.log.Stats().Segments,
				segments,
			)
		}
		man := rewriteAll(t, m.log)
		all := keyUses(t, m.log)
		if st := m.log.Stats(); c.oldest == c.current &&
			(len(all) != 1 || all[c.current].Files != st.Segments+spares || all[c.current].Bytes < st.Bytes) {
			t.Errorf("%v: key uses = %v, want the current key alone to cover the whole log: %+v", c, all, st)
		}
		for name, text := range contents(t, disk, opts.Dir) {
			if c.current > 0 && strings.Contains(text, marker) {
				t.Errorf("%v: file %s contains plaintext", c, name)
			}
		}
		v := m.log.Publish()
		m.check(v, m.revs)
		v.Release()
		must(t, m.log.Close())

		opts.Older = []Manifest{older}
		var err error
		m.log, err = Open(opts, man)
		must(t, err)
		m.checkMetas(m.revs)
	}
	must(t, m.log.Close())
}

// TestOldSegmentsCount checks that a data key is in use until the last old segment is deleted, even
// after a restart.
func TestOldSegmentsCount(t *testing.T) {
	opts := smallOptions(memfs.NewMem())
	opts.Keys = keysOf(1, 1)
	m := newModel(t, mustCreate(t, opts), 2)
	m.fill(4, 300)
	old := m.log.Capture()
	must(t, m.log.SyncTo(old))
	m.log.Retain(old)
	setKeys(opts.Keys, 1, 2, 1, 2)
	must(t, m.log.Rotate())
	for more := true; more; {
		var err error
		more, err = m.log.Reclaim(context.Background(), 0.5, nil)
		must(t, err)
	}
	man := m.log.Capture()
	must(t, m.log.SyncTo(man))
	m.log.Retain(old, man)
	var bytes int64
	for _, s := range old.Segments {
		bytes += s.Bytes
	}
	want := KeyUse{len(old.Segments), bytes}
	if got := keyUses(t, m.log)[1]; got.Files != want.Files || got.Bytes < want.Bytes { // one is preallocated
		t.Errorf("key 1: %+v, want %+v", got, want)
	}
	must(t, m.log.Close())
	opts.Older = []Manifest{old}
	l, err := Open(opts, man)
	must(t, err)
	if got := keyUses(t, l)[1]; got.Files != want.Files || got.Bytes < want.Bytes {
		t.Errorf("after a restart: %+v, want %+v", got, want)
	}
	l.Retain(man)
	if got, ok := keyUses(t, l)[1]; ok {
		t.Errorf("key 1 is still in use at the end: %+v", got)
	}
	must(t, l.Close())
}

// TestKeyErrors checks that missing keys, wrong keys, damage and swapped files produce distinct
// errors, and that no file is changed after a key error.
func TestKeyErrors(t *testing.T) {
	disk := memfs.NewMem()
	opts := smallOptions(disk)
	own := keysOf(1, 1, 2)
	opts.Keys, opts.Older = own, []Manifest{}
	m := newModel(t, mustCreate(t, opts), 3)
	m.fill(4, 300)
	man := m.log.Capture()
	must(t, m.log.SyncTo(man))
	m.fill(6, 300) // files that the next Open deletes
	disk = disk.Crash(memfs.CrashKeep, 0)
	other := new(encryption.Keys)
	setKeys(other, 9, 1, 1, 2)
	one, two := segmentName(opts.Dir, man.Segments[0].ID), segmentName(opts.Dir, man.Segments[1].ID)

	open := func(disk *memfs.Mem, keys *encryption.Keys) error {
		opts.FS, opts.Keys = disk, keys
		l, err := Open(opts, man)
		if err != nil {
			return err
		}
		v := l.Publish()
		err = v.Scan(base.Revision{}, base.Revision{Main: m.main + 1}, func(Record) bool { return true })
		v.Release()
		return errors.Join(err, l.Close())
	}
	walk := func(disk *memfs.Mem, keys *encryption.Keys) error {
		return Walk(disk, keys, opts.Dir, man, func(string, int64, Record) error { return nil })
	}
	var (
		missing *encryption.MissingKeyError
		damage  *CorruptError
	)
	before := contents(t, disk, opts.Dir)
	for what, read := range map[string]func(*memfs.Mem, *encryption.Keys) error{"Open": open, "Walk": walk} {
		if err := read(
			disk,
			nil,
		); !errors.As(err, &missing) || missing.Number != 2 || missing.Known ||
			errors.As(err, &damage) {
			t.Errorf("%s without keys: error = %v, want a MissingKeyError for unknown key 2", what, err)
		}
		if err := read(disk, keysOf(1, 1)); !errors.As(err, &missing) || !missing.Known || errors.As(err, &damage) {
			t.Errorf("%s with an older keyring: error = %v, want a MissingKeyError with Known set", what, err)
		}
		if err := read(disk, other); !errors.Is(err, encryption.ErrWrongKey) || errors.As(err, &damage) {
			t.Errorf("%s with another member's keys: error = %v, want ErrWrongKey", what, err)
		}
		if !maps.Equal(before, contents(t, disk, opts.Dir)) {
			t.Fatalf("%s without the right key changed files", what)
		}
		if err := read(disk.CrashClone(memfs.CrashKeep, 0), own); err != nil {
			t.Errorf("%s with the right key: %v", what, err)
		}

		changed := func(change func(one, two []byte)) error {
			disk := disk.CrashClone(memfs.CrashKeep, 0)
			a, b := []byte(before[path.Base(one)]), []byte(before[path.Base(two)])
			change(a, b)
			must(t, errors.Join(vfs.WriteFile(disk, one, a), vfs.WriteFile(disk, two, b)))
			return read(disk, own)
		}
		if err := changed(
			func(one, _ []byte) { one[200] ^= 1 },
		); !errors.As(err, &damage) ||
			damage.Reason != errRecordCRC.Error() {
			t.Errorf("%s with a flipped bit: error = %v, want a CorruptError for the record checksum", what, err)
		}
		if err := changed(func(one, two []byte) { copy(two, one[:headerBytes]) }); !errors.As(err, &damage) {
			t.Errorf("%s with another file's header: error = %v, want a CorruptError", what, err)
		}
		// The header is correct, but the records belong to another segment.
		exchanged := func(one, two []byte) {
			n := recordSize(one[encryptedHeaderBytes:])
			first := two[encryptedHeaderBytes:]
			copy(first, one[encryptedHeaderBytes:][:n])
		}
		if err := changed(exchanged); !errors.As(err, &damage) || damage.File != two {
			t.Errorf("%s with swapped records: error = %v, want a CorruptError for %s", what, err, two)
		}
	}

	// Damage is detected without a key, and takes precedence over the key error.
	must(t, disk.Corrupt(two, 300, 1))
	for what, keys := range map[string]*encryption.Keys{"no": nil, "wrong": other} {
		if err := walk(disk, keys); !errors.As(err, &damage) || damage.File != two || encryption.IsKeyError(err) {
			t.Errorf("Walk of a damaged segment with %s key = %v, want a CorruptError for that segment", what, err)
		}
	}
}

// TestVerify checks that the segments are verified without a manifest or a key. Damage in the active
// segment may be an unfinished write.
func TestVerify(t *testing.T) {
	for _, keys := range []*encryption.Keys{nil, keysOf(1, 1)} {
		disk := memfs.NewMem()
		opts := smallOptions(disk)
		opts.Keys = keys
		m := newModel(t, mustCreate(t, opts), 3)
		m.fill(4, 300)
		man := m.log.Capture()
		must(t, m.log.SyncTo(man))
		disk = disk.Crash(memfs.CrashKeep, 0)
		var want Sums
		for _, s := range man.Segments {
			if s.Records > 0 {
				want.Segments++
				want.Records += s.Records
			}
		}
		if got, err := Verify(disk, opts.Dir); got != want || err != nil {
			t.Errorf("%+v, error %v, want %+v", got, err, want)
		}
		sealed, active := man.Segments[0], man.Segments[len(man.Segments)-1]
		if sealed.Records == 0 || active.Records == 0 {
			t.Fatal("the first or last segment is empty, want records in both")
		}
		must(t, disk.Corrupt(segmentName(opts.Dir, active.ID), active.Bytes-1, 1))
		if got, err := Verify(
			disk,
			opts.Dir,
		); got.Records != want.Records-1 || !strings.Contains(got.Open, segmentName(opts.Dir, active.ID)) ||
			err != nil {
			t.Errorf("with a damaged tail: got %+v, %v; want %d records and the active segment named",
				got, err, want.Records-1)
		}
		var damage *CorruptError
		for _, off := range []int64{9, 200, sealed.Bytes - 1} {
			must(t, disk.Corrupt(segmentName(opts.Dir, sealed.ID), off, 1))
			if _, err := Verify(disk, opts.Dir); !errors.As(err, &damage) || damage.File != segmentName(opts.Dir, sealed.ID) {
				t.Errorf("Verify with damage at offset %d: error = %v, want a CorruptError for the sealed segment",
					off, err)
			}
			must(t, disk.Corrupt(segmentName(opts.Dir, sealed.ID), off, 1))
		}
	}
}

// TestOutdatedOnAFullDisk checks that the old segment stays in use, with a single warning, while
// there is no space for a new one, and that the log switches keys once space is available.
func TestOutdatedOnAFullDisk(t *testing.T) {
	disk := memfs.NewMem()
	fake := fakeclock.New(time.Unix(1, 0))
	core, logs := observer.New(zap.WarnLevel)
	opts := smallOptions(disk)
	opts.Clock, opts.Logger, opts.Keys = fake, zap.New(core), new(encryption.Keys)
	opts.SegmentBytes = 64 << 10
	m := newModel(t, mustCreate(t, opts), 4)
	disk.SetQuota(disk.UsedBytes())
	for m.log.SpaceOK() == nil {
		m.write(1, 300)
	}
	logs.TakeAll()
	setKeys(opts.Keys, 1, 1, 1)
	m.write(20, 100)
	if n := len(logs.FilterMessageSnippet("current data key").All()); n != 1 || m.log.app.file.key != nil {
		t.Errorf("%d warnings, records go to a segment under key %d", n, m.log.app.file.key.Number())
	}
	disk.SetQuota(0)
	fake.Advance(spareRetry)
	m.write(1, 100)
	if n := m.log.app.file.key.Number(); n != 1 {
		t.Errorf("with free space, records go to a segment under key %d, want key 1", n)
	}
	v := m.log.Publish()
	m.check(v, m.revs)
	v.Release()
	must(t, m.log.Close())
}

// TestRotateEmptySegment checks that even an empty active segment moves off an outdated key, and that
// the old file is deleted after the next checkpoint.
func TestRotateEmptySegment(t *testing.T) {
	opts := smallOptions(memfs.NewMem())
	opts.Keys = new(encryption.Keys)
	l := mustCreate(t, opts)
	man := l.Capture()
	must(t, l.SyncTo(man))
	l.Retain(man)
	setKeys(opts.Keys, 1, 1, 1)
	must(t, l.Rotate())
	if all := keyUses(t, l); all[0].Files != 1 || all[1].Files != 1+spares {
		t.Errorf("key uses = %v, want 1 plaintext file and %d under key 1", all, 1+spares)
	}
	next := l.Capture()
	must(t, l.SyncTo(next))
	l.Publish().Release()
	l.Retain(next)
	if all := keyUses(t, l); len(all) != 1 || len(next.Segments) != 1 {
		t.Errorf("key uses = %v with %d segments, want one key and one segment", all, len(next.Segments))
	}
	must(t, l.Close())
	l, err := Open(opts, next)
	must(t, err)
	must(t, l.Close())
}

// FuzzEncryptedRecord fuzzes the decoder for encrypted records. Only the output of encryptRecord may decode
// successfully, and its header must have the correct payload length.
func FuzzEncryptedRecord(f *testing.F) {
	key, _, err := keysOf(1, 1).NewFile(appendHeader(nil, 1, flagEncrypted))
	must(f, err)
	m := Meta{Rev: base.Revision{Main: 7, Sub: 1}, Create: 2, Version: 3, Key: []byte("abc")}
	kv := []byte("\x0a\x03abcd")
	record, _ := sealRecord(nil, &m, kv)
	good := encryptRecord(nil, key, record, len(kv))
	f.Add(good, false)
	f.Add(good[:encryptedOverhead+3], true)
	f.Add([]byte{}, false)
	f.Add(bytes.Repeat([]byte{0xff}, 80), true)
	f.Fuzz(func(t *testing.T, b []byte, fix bool) {
		if fix && len(b) >= recordPrefixBytes {
			fixRecord(b)
		}
		n, peekErr := peekEncrypted(b)
		if peekErr == nil && (n < 0 || n > len(b)) {
			t.Fatalf("peekEncrypted = %d, which is out of range for a record of %d bytes", n, len(b))
		}
		var r Record
		err := openStored(b, key, &r, nil)
		if (err == nil) != bytes.Equal(b[min(4, len(b)):], good[4:]) {
			t.Fatalf("openStored of %d bytes = %v, want success only for the original record", len(b), err)
		}
		if err == nil && (peekErr != nil || n != len(r.KV) || !bytes.Equal(r.KV, kv)) {
			t.Fatalf("got payload %q and peekEncrypted = %d, %v; want %q and its length", r.KV, n, peekErr, kv)
		}
		if whole := len(b) >= encryptedOverhead+minRecordBytes && recordSize(b) == int64(len(b)) &&
			crc32.Checksum(b[4:], crcTable) == binary.LittleEndian.Uint32(b); whole != (checkEncrypted(b) == nil) {
			t.Fatalf("%d bytes: checkEncrypted disagrees with the checksum (valid: %v)", len(b), whole)
		}
		if err != nil && checkEncrypted(b) == nil && !errors.Is(err, encryption.ErrChanged) {
			t.Fatalf("%d bytes with a valid checksum: error = %v, want ErrChanged", len(b), err)
		}
	})
}

func keyUses(t testing.TB, l *Log) map[uint32]KeyUse {
	t.Helper()
	uses, err := KeyUses(l.opts.FS, l.opts.Dir)
	must(t, err)
	return uses
}
