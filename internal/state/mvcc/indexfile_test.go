package mvcc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/mvcc/keyindex"
)

// logs counts the log lines about the index file.
type logs struct{ loaded, rejected int }

func (l *logs) logger() *zap.Logger {
	return zap.New(zapcore.NewNopCore()).WithOptions(zap.WrapCore(func(zapcore.Core) zapcore.Core {
		return zapcore.RegisterHooks(
			zapcore.NewCore(
				zapcore.NewJSONEncoder(zap.NewProductionEncoderConfig()),
				zapcore.AddSync(discard{}),
				zapcore.DebugLevel,
			),
			func(e zapcore.Entry) error {
				switch {
				case strings.HasPrefix(e.Message, "loaded the index file"):
					l.loaded++
				case strings.HasPrefix(e.Message, "the index file cannot be used"):
					l.rejected++
				}
				return nil
			},
		)
	}))
}

type discard struct{}

func (discard) Write(b []byte) (int, error) { return len(b), nil }

// churn makes random changes: overwrites, deletes, leases, transactions.
func churn(m *member, rnd *rand.Rand, changes, keys int) {
	m.t.Helper()
	for range changes {
		tx := m.Begin()
		for range 1 + rnd.IntN(4) {
			key := fmt.Appendf(nil, "/registry/%04d", rnd.IntN(keys))
			if rnd.IntN(5) == 0 {
				if _, err := tx.Delete(key); err != nil {
					m.t.Fatal(err)
				}
			} else if err := tx.Put(key, []byte("v"), base.LeaseID(max(0, rnd.Int64N(6)-3))); err != nil {
				m.t.Fatal(err)
			}
		}
		tx.End()
	}
	m.Publish()
}

// imageOf captures an image of the index, and fails the test if it cannot.
func (m *member) imageOf() Image {
	m.t.Helper()
	m.Publish()
	im, ok := m.Image()
	if !ok {
		m.t.Fatal("Image() returned no image")
	}
	return im
}

// TestIndexFile checks that the index built from the file and later records equals the index built
// from the log alone.
func TestIndexFile(t *testing.T) {
	for seed := range uint64(6) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		m := newMember(t)
		var l logs
		m.cfg.Logger = l.logger()
		keys := 1 + rnd.IntN(3000)
		churn(m, rnd, 1500, keys)
		m.compact(m.Revision() / 2)
		churn(m, rnd, 1500, keys)
		m.writeImage(m.imageOf())
		churn(m, rnd, rnd.IntN(2)*1000, keys)
		want := dumpIndex(m.tree)
		m.reopen()
		if got := dumpIndex(m.tree); got != want {
			t.Fatalf("seed %d: from the file:\n%s\nwant\n%s", seed, got, want)
		}
		if l.loaded != 1 || l.rejected != 0 {
			t.Fatalf("seed %d: the index file was loaded %d times and rejected %d times, want 1 and 0",
				seed, l.loaded, l.rejected)
		}
		churn(m, rnd, 100, keys) // the loaded index can be changed
		must(t, m.Compact(m.Revision()))
		m.finish(100)
	}
}

// TestIndexFileBeforeCompactions checks that the file is still used after compactions below and above
// its revision, even if the last compaction is unfinished.
func TestIndexFileBeforeCompactions(t *testing.T) {
	for seed := range uint64(40) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		m := newMember(t)
		var l logs
		m.cfg.Logger = l.logger()
		keys := 1 + rnd.IntN(300)
		churn(m, rnd, 200, keys)
		m.writeImage(m.imageOf())
		for round := range 3 {
			churn(m, rnd, 50, keys)
			must(t, m.Compact(m.Revision()-rnd.Int64N(m.Revision()-max(m.CompactRevision(), 1))))
			m.Publish()
			more, err := m.CompactStep(1 + rnd.IntN(500))
			must(t, err)
			if _, ok := m.Image(); ok == more {
				t.Fatalf("seed %d: compaction unfinished = %v, image available = %v; want an image only when finished",
					seed, more, ok)
			}
			if rnd.IntN(2) == 0 {
				must(t, m.log.Rotate())
				_, err := m.log.Reclaim(t.Context(), 0, nil)
				must(t, err)
			}
			want := dumpIndex(m.tree)
			m.reopen()
			if got := dumpIndex(m.tree); got != want || l.loaded != round+1 {
				t.Fatalf("seed %d, round %d: loaded %d times:\n%s\nwant\n%s", seed, round, l.loaded, got, want)
			}
		}
	}
}

// TestIndexFileInBlocks loads a file with many blocks in parts that start inside a block. Some keys
// are long, or are prefixes of each other.
func TestIndexFileInBlocks(t *testing.T) {
	tree := keyindex.New()
	rnd := rand.New(rand.NewPCG(5, 6))
	const n = 12 * minPartKeys
	for i := range int64(n) {
		key := fmt.Appendf(nil, "/%d/%s", rnd.IntN(n), strings.Repeat("x", rnd.IntN(40)))
		tree.Put(key, Entry{Mod: base.Revision{Main: i + 2, Sub: i % 3}, Create: i + 1, Version: 1 + i%2})
	}
	tree.Put(nil, Entry{Mod: base.Revision{Main: n + 2}, Create: n + 2, Version: 1})
	tree.Put(
		bytes.Repeat([]byte("y"), 3*indexBlockBytes),
		Entry{Mod: base.Revision{Main: n + 3}, Create: n + 3, Version: 1},
	)
	disk := memfs.NewMem()
	im := Image{root: tree.Freeze(), info: IndexInfo{Revision: n + 3, CompactRev: NeverCompacted}}
	pieces := 0
	if _, err := im.Write(disk, "x", func(int) error { pieces++; return nil }); err != nil || pieces < 3 {
		t.Fatalf("Write made %d writes and returned %v; want at least 3 and no error", pieces, err)
	}
	x, err := openIndexFile(disk, "x")
	must(t, err)
	defer x.close()
	if len(x.blocks) < 10 {
		t.Fatalf("the index file has %d blocks, want at least 10", len(x.blocks))
	}
	got, err := buildIndex([]*indexFile{x}, x.Versions)
	must(t, err)
	if dumpIndex(got) != dumpIndex(tree) {
		t.Fatal("the index loaded from the file differs from the original")
	}
}

// TestIndexFileRejected checks that a file that does not match the checkpoint is ignored and deleted.
func TestIndexFileRejected(t *testing.T) {
	for _, c := range []struct {
		name string
		play func(m *member, rnd *rand.Rand) checkpoint
	}{
		{"of a later revision", func(m *member, rnd *rand.Rand) checkpoint {
			before := m.checkpoint()
			churn(m, rnd, 50, 100)
			m.writeImage(m.imageOf())
			return before
		}},
		{"of a later compaction", func(m *member, _ *rand.Rand) checkpoint {
			im := m.imageOf()
			im.info.CompactRev = 5
			m.writeImage(im)
			return m.checkpoint()
		}},
		{"other keys at the same revisions", func(m *member, _ *rand.Rand) checkpoint {
			other := newMember(m.t)
			for other.Revision() < m.Revision() {
				tx := other.Begin()
				for sub := range 4 {
					must(m.t, tx.Put(fmt.Append(nil, other.Revision(), sub), nil, 0))
				}
				tx.End()
				other.Publish()
			}
			m.writeImage(other.imageOf())
			m.compact(m.Revision())
			return m.checkpoint()
		}},
		{"another log", func(m *member, _ *rand.Rand) checkpoint {
			im := m.imageOf()
			im.info.Origin++
			m.writeImage(im)
			return m.checkpoint()
		}},
		{"another history", func(m *member, rnd *rand.Rand) checkpoint {
			other := newMember(m.t)
			churn(other, rnd, 300, 50)
			im := other.imageOf()
			im.info.Revision, im.info.CompactRev = m.Revision(), m.CompactRevision()
			m.writeImage(im)
			return m.checkpoint()
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(1, 2))
			m := newMember(t)
			var l logs
			m.cfg.Logger = l.logger()
			churn(m, rnd, 400, 100)
			m.restart(c.play(m, rnd))
			got := dumpIndex(m.tree)
			if l.loaded != 0 || l.rejected != 1 {
				t.Fatalf("the index file was loaded %d times and rejected %d times, want 0 and 1", l.loaded, l.rejected)
			}
			m.reopen()
			if again := dumpIndex(
				m.tree,
			); l.loaded != 0 || l.rejected != 1 ||
				m.CompactionPending() == (again == got) && again != got {
				t.Fatalf("afterward, the index file was loaded %d times and rejected %d times, want 0 and 1",
					l.loaded, l.rejected)
			}
		})
	}
}

// rejecting returns the content of a member's index file, and a function that checks that a
// damaged copy is rejected and the index is built from the log.
func rejecting(m *member) (whole []byte, try func(b []byte, what string)) {
	t := m.t
	m.writeImage(m.imageOf())
	want := dumpIndex(m.tree)
	p := m.Store.Capture()
	whole, err := vfs.ReadFile(m.opts.FS, m.indexFile(), 1<<20)
	must(t, err)
	var l logs
	m.cfg.Logger = l.logger()
	return whole, func(b []byte, what string) {
		t.Helper()
		must(t, vfs.WriteFile(m.opts.FS, m.indexFile(), b))
		l = logs{}
		s, err := Open(m.cfg, p)
		if err != nil {
			t.Fatalf("%s: Open failed: %v", what, err)
		}
		defer s.Close()
		if l.loaded != 0 || l.rejected != 1 || dumpIndex(s.tree) != want {
			t.Fatalf("%s: the index file was loaded %d times and rejected %d times, want 0, 1 and an intact index",
				what, l.loaded, l.rejected)
		}
	}
}

// TestDamagedIndexFile changes or removes each byte in turn and checks that the file is rejected.
func TestDamagedIndexFile(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	m := newMember(t)
	churn(m, rnd, 60, 30)
	whole, try := rejecting(m)
	for at := range whole {
		b := slices.Clone(whole)
		b[at] ^= 1 << rnd.IntN(8)
		try(b, fmt.Sprint("byte ", at))
	}
	for n := 0; n < len(whole); n += 7 {
		try(whole[:n], fmt.Sprint("cut to ", n))
	}
	try(append(slices.Clone(whole), 0), "a byte more")
}

// TestDamagedIndexBlocks damages the blocks of a long file, including in ways that produce a
// different but valid key, revision or lease.
func TestDamagedIndexBlocks(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	m := newMember(t)
	for i := range 400 {
		tx := m.Begin()
		key := fmt.Appendf(
			nil,
			"/%016x/%s",
			rnd.Uint64(),
			strings.Repeat("x", 500),
		) // has little in common with the previous one
		must(t, tx.Put(key, []byte("v"), base.LeaseID(i%3)))
		tx.End()
	}
	whole, try := rejecting(m)
	x, err := openIndexFile(m.opts.FS, m.indexFile())
	must(t, err)
	blocks := x.blocks
	if err := x.close(); err != nil || len(blocks) < 3 {
		t.Fatalf("the index file has %d blocks (close: %v), want at least 3", len(blocks), err)
	}
	for n, block := range blocks {
		for range 15 {
			b := slices.Clone(whole)
			at := block.offset + rnd.Int64N(block.bytes)
			b[at] ^= 1 << rnd.IntN(8)
			try(b, fmt.Sprintf("byte %d, in block %d", at, n))
		}
	}
}

// TestIndexFileNotWritten checks that a failed write leaves only the previous file.
func TestIndexFileNotWritten(t *testing.T) {
	m := newMember(t)
	churn(m, rand.New(rand.NewPCG(3, 4)), 60, 30)
	m.writeImage(m.imageOf())
	before, err := vfs.ReadFile(m.opts.FS, m.indexFile(), 1<<20)
	must(t, err)
	m.put("more", "")
	im := m.imageOf()
	check := func(err error) {
		t.Helper()
		if err == nil {
			t.Fatal("writing the index file succeeded, want an error")
		}
		after, err := vfs.ReadFile(m.opts.FS, m.indexFile(), 1<<20)
		if _, missing := m.opts.FS.Stat(m.indexFile() + ".tmp"); err != nil || !bytes.Equal(after, before) || missing == nil {
			t.Fatalf("want the index file unchanged and no temporary file (read error: %v, stat error: %v)",
				err, missing)
		}
	}
	faulty := memfs.NewFaulty(m.opts.FS)
	for _, op := range []memfs.Op{memfs.OpCreate, memfs.OpWrite, memfs.OpSync} {
		in := faulty.Inject(memfs.Rule{Op: op, Err: vfs.ErrNoSpace})
		_, err := im.Write(faulty, m.indexFile(), func(int) error { return nil })
		if !errors.Is(err, vfs.ErrNoSpace) {
			t.Fatalf("%v: got error %v, want ErrNoSpace", op, err)
		}
		check(err)
		in.Remove()
	}
	stop := errors.New("stop")
	_, err = im.Write(m.opts.FS, m.indexFile(), func(int) error { return stop })
	check(err)
}

// FuzzIndexBlock decodes a block with valid checksums. Any block that is accepted must be loadable, and
// must be accepted again after being re-encoded.
func FuzzIndexBlock(f *testing.F) {
	tree := keyindex.New()
	for i := range int64(20) {
		tree.Put(
			fmt.Appendf(nil, "key%d", i/2),
			Entry{Mod: base.Revision{Main: i + 2, Sub: i}, Create: 2, Version: i + 1, Lease: 7, Tombstone: i%5 == 0},
		)
	}
	disk := memfs.NewMem()
	if _, err := (Image{root: tree.Freeze(), info: IndexInfo{Revision: 30, CompactRev: 4}}).Write(
		disk,
		"x",
		func(int) error { return nil },
	); err != nil {
		f.Fatal(err)
	}
	x, err := openIndexFile(disk, "x")
	if err != nil {
		f.Fatal(err)
	}
	b := make([]byte, x.blocks[0].bytes)
	if _, err := x.file.ReadAt(b, x.blocks[0].offset); err != nil {
		f.Fatal(err)
	}
	f.Add(b, uint8(x.Keys), uint8(x.Versions), []byte("key0"), uint8(0))
	f.Add(b, uint8(x.Keys), uint8(x.Versions), []byte("key0"), uint8(len(b)/2))
	f.Fuzz(func(t *testing.T, b []byte, keys, records uint8, first []byte, cut uint8) {
		info := IndexInfo{Revision: 30, CompactRev: 4, Keys: int64(keys), Versions: int64(records)}
		file := appendIndexHeader(nil, info)
		header := slices.Clone(file)
		file = append(file, b...)
		row := indexBlock{
			bytes:    int64(len(b)),
			keys:     info.Keys,
			versions: info.Versions,
			sum:      crc32.Checksum(b, castagnoli),
			first:    first,
		}
		table := appendIndexRow(nil, &row)
		if int(cut) < len(table) && cut > 0 {
			table = table[:len(table)-int(cut)]
		}
		file = append(file, table...)
		file = appendIndexFooter(file, info, header, table, 1, int64(len(header)+len(b)))
		disk := memfs.NewMem()
		must(t, vfs.WriteFile(disk, "x", file))
		x, err := openIndexFile(disk, "x")
		if err != nil {
			return
		}
		defer x.close()
		tree, err := buildIndex([]*indexFile{x}, x.Versions)
		if err != nil {
			return
		}
		if _, err := (Image{root: tree.Freeze(), info: IndexInfo{Revision: 30, CompactRev: 4}}).Write(
			disk,
			"y",
			func(int) error { return nil },
		); err != nil {
			t.Fatal(err)
		}
		again, err := WalkIndexFile(disk, "y", func([]byte, []keyindex.Old, Entry) error { return nil })
		if err != nil || again != x.IndexInfo {
			t.Fatalf("WalkIndexFile = %+v, %v; want %+v, nil", again, err, x.IndexInfo)
		}
	})
}

// FuzzIndexTable opens arbitrary bytes with a valid checksum.
func FuzzIndexTable(f *testing.F) {
	f.Add([]byte("\x05\x01\x01\x00\x00\x00\x00\x01a"), uint64(1), uint64(1), uint64(1), uint64(5))
	f.Fuzz(func(t *testing.T, table []byte, keys, versions, blocks, gap uint64) {
		header := appendIndexHeader(nil, IndexInfo{Revision: 30, CompactRev: 4})
		file := append(slices.Clone(header), make([]byte, min(gap, 1000))...)
		tableAt := int64(len(file))
		file = append(file, table...)
		from := len(file)
		for _, v := range []uint64{keys, versions, uint64(tableAt), blocks} {
			file = binary.LittleEndian.AppendUint64(file, v)
		}
		file = binary.LittleEndian.AppendUint32(file, 0)
		file = binary.LittleEndian.AppendUint32(file, indexSum(header, table, file[from:]))
		disk := memfs.NewMem()
		must(t, vfs.WriteFile(disk, "x", file))
		if _, err := WalkIndexFile(
			disk,
			"x",
			func([]byte, []keyindex.Old, Entry) error { return nil },
		); err == nil &&
			keys > 0 {
			t.Fatal("a block of zeros was accepted")
		}
	})
}
