package transfer

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/revlog"
)

// ahead returns a member with history, compactions and cached hashes.
func ahead(t testing.TB) *node {
	n := newNode(t)
	n.write(1, 150, 200)
	n.compact(60)
	n.write(2, 100, 300)
	n.compact(180)
	n.write(3, 100, 100)
	n.term = 3
	return n
}

// behind returns a member that can receive another member's state.
func behind(t testing.TB) *node {
	n := newNode(t)
	n.write(1, 10, 200)
	n.checkpoint()
	n.write(1, 3, 200)
	n.checkpoint()
	return n
}

func same(t *testing.T, what, got, want string) {
	t.Helper()
	if got == want {
		return
	}
	g, w := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := range min(len(g), len(w)) {
		if g[i] != w[i] {
			t.Fatalf("%s, line %d:\n%s\nwant\n%s", what, i+1, g[i], w[i])
		}
	}
	t.Fatalf("%s: %d lines, want %d", what, len(g), len(w))
}

// TestTransfer checks, for both formats, that the receiver returns the same results as the sender,
// accepts writes, and can restart.
func TestTransfer(t *testing.T) {
	for what, body := range map[string]func(*node) ([]byte, *pb.Message){"records": (*node).records, "db": (*node).db} {
		t.Run(what, func(t *testing.T) {
			from, to := ahead(t), behind(t)
			from.small.auth, _ = encodeAuth(nil)
			b, m := body(from)
			format := FormatRecords
			if what == "db" {
				format = FormatDB
			}
			in, err := Receive(t.Context(), options(to.fs), m, format, bytes.NewReader(b))
			must(t, err)
			want := from.summary()
			gone, err := to.install(in)
			must(t, err)
			<-gone
			if what == "db" { // it does not have the cached hashes
				want, got := from.summary(), to.summary()
				same(t, "installed", withoutHash(got, "180"), withoutHash(want, "180"))
			} else {
				same(t, "installed", to.summary(), want)
			}
			names, err := to.fs.List(memberDir)
			must(t, err)
			if !slices.Equal(names, []string{revlog.ReceivedDirName(uint64(from.applied), 0), "snap"}) {
				t.Fatalf("the directory holds %v, want the received log and snap", names)
			}
			for _, n := range []*node{from, to} {
				n.write(9, 30, 100)
				n.compact(250)
			}
			to.checkpoint()
			to.write(10, 10, 10) // these writes are lost
			again := start(t, to.fs.(*memfs.Mem).Crash(memfs.CrashRandom, 1))
			same(t, "after a restart", again.summary(), from.summary())
			again.close()
		})
	}
}

// TestReceivedStateIsEncrypted checks that no key of a received snapshot is written as plaintext, not
// even to the temporary copy of a database, and that the member can send the snapshot on.
func TestReceivedStateIsEncrypted(t *testing.T) {
	from := ahead(t)
	for format, body := range map[string]func() ([]byte, *pb.Message){FormatRecords: from.records, FormatDB: from.db} {
		to := behind(t)
		to.fs.(*memfs.Mem).OnWrite(func(name string, b []byte) {
			if bytes.Contains(b, []byte("/registry/pods")) {
				t.Errorf("plaintext is written to %s", name)
			}
		})
		o := options(to.fs)
		o.Keys = new(encryption.Keys)
		o.Keys.Set([]encryption.DataKey{{Number: 1}}, 1, 0, nil)
		b, m := body()
		in, err := Receive(t.Context(), o, m, format, bytes.NewReader(b))
		must(t, err)
		gone, err := to.install(in)
		must(t, err)
		<-gone
		same(t, "installed", withoutHash(to.summary(), "180"), withoutHash(from.summary(), "180"))
		sent, _ := to.db()
		if want, _ := from.db(); !bytes.Equal(sent, want) {
			t.Errorf("from format %q: an encrypted member sends another database", format)
		}
	}
}

// withoutHash removes the hash at a revision.
func withoutHash(s, rev string) string {
	lines := strings.Split(s, "\n")
	return strings.Join(slices.DeleteFunc(lines, func(l string) bool {
		return strings.HasPrefix(l, "hash ") && strings.HasSuffix(l, "Revision:"+rev+"}")
	}), "\n")
}

// TestUnfinishedCompaction checks that during a compaction the receiver gets only the records that the
// compaction retains.
func TestUnfinishedCompaction(t *testing.T) {
	from, to := ahead(t), behind(t)
	must(t, from.kv.Compact(200))
	from.kv.Publish()
	_, err := from.kv.CompactStep(5)
	must(t, err)
	b, m := from.records()
	in, err := Receive(t.Context(), options(to.fs), m, FormatRecords, bytes.NewReader(b))
	must(t, err)
	gone, err := to.install(in)
	must(t, err)
	<-gone
	for from.kv.CompactionPending() {
		_, err := from.kv.CompactStep(100)
		must(t, err)
	}
	if to.kv.CompactionPending() {
		t.Fatal("the receiver compacts what is compacted")
	}
	same(t, "installed", withoutHash(to.summary(), "200"), withoutHash(from.summary(), "200"))
}

// TestEmptyState transfers a store that has no records.
func TestEmptyState(t *testing.T) {
	from, to := newNode(t), newNode(t)
	for _, body := range []func(*node) ([]byte, *pb.Message){(*node).records, (*node).db} {
		from.applied++
		b, m := body(from)
		format := FormatRecords
		if b[0] != streamMagic[0] {
			format = FormatDB
		}
		in, err := Receive(t.Context(), options(to.fs), m, format, bytes.NewReader(b))
		must(t, err)
		if in.Checkpoint.CompactRev != -1 || in.Checkpoint.ScheduledCompact != -1 {
			t.Fatalf("checkpoint = %+v, want one that was never compacted", in.Checkpoint)
		}
		gone, err := to.install(in)
		must(t, err)
		<-gone
		same(t, "installed", to.summary(), from.summary())
	}
}

// TestLongRecord transfers records that span many frames and arrive byte by byte.
func TestLongRecord(t *testing.T) {
	from, to := newNode(t), newNode(t)
	from.write(1, 3, 10)
	from.write(2, 2, 3<<20)
	b, m := from.records()
	if len(b) < 2<<20 {
		t.Fatal("too short for this test")
	}
	in, err := Receive(t.Context(), options(to.fs), m, FormatRecords, oneAtATime{bytes.NewReader(b)})
	must(t, err)
	gone, err := to.install(in)
	must(t, err)
	<-gone
	same(t, "installed", to.summary(), from.summary())
}

// TestFullDisk checks that Receive fails without leaving files, and that the member still works.
func TestFullDisk(t *testing.T) {
	from := ahead(t)
	for _, body := range []func(*node) ([]byte, *pb.Message){(*node).records, (*node).db} {
		b, m := body(from)
		format := FormatRecords
		if b[0] != streamMagic[0] {
			format = FormatDB
		}
		to := behind(t)
		disk := to.fs.(*memfs.Mem)
		for _, free := range []int64{0, 5 << 10, 20 << 10, 50 << 10} {
			used := disk.UsedBytes()
			disk.SetQuota(used + free)
			_, err := Receive(t.Context(), options(disk), m, format, bytes.NewReader(b))
			if !errors.Is(err, vfs.ErrNoSpace) {
				t.Fatalf("%d bytes free: got error %v, want ErrNoSpace", free, err)
			}
			if disk.UsedBytes() != used {
				t.Fatalf("%d bytes free: %d bytes are left behind", free, disk.UsedBytes()-used)
			}
			disk.SetQuota(0)
			to.write(5, 3, 100)
			to.checkpoint()
		}
		disk.SetQuota(disk.UsedBytes() + 10<<20)
		in, err := Receive(t.Context(), options(disk), m, format, bytes.NewReader(b))
		if err != nil {
			t.Fatalf("receiving %d bytes with 10 MiB free: got %v, want success", len(b), err)
		}
		if err := in.Discard(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestEveryFailure checks that Receive reports every failed disk operation.
func TestEveryFailure(t *testing.T) {
	from := newNode(t)
	from.write(1, 60, 200)
	injected := errors.New("injected")
	for _, body := range []func(*node) ([]byte, *pb.Message){(*node).records, (*node).db} {
		b, m := body(from)
		format := FormatRecords
		if b[0] != streamMagic[0] {
			format = FormatDB
		}
		for _, op := range []memfs.Op{
			memfs.OpCreate, memfs.OpWrite, memfs.OpSync, memfs.OpSyncDir,
			memfs.OpPreallocate, memfs.OpTruncate, memfs.OpRename, memfs.OpRead,
		} {
			to := newNode(t)
			faulty := memfs.NewFaulty(to.fs)
			faulty.Inject(memfs.Rule{Op: op, Err: injected})
			if _, err := Receive(t.Context(), options(faulty), m, format, bytes.NewReader(b)); !errors.Is(err, injected) {
				t.Errorf("%v: got error %v, want the injected error", op, err)
			}
			faulty.Clear()
			if names, _ := to.fs.List(memberDir); !slices.Equal(names, []string{"revlog", "snap"}) {
				t.Errorf("%v: the directory holds %v, want [revlog snap]", op, names)
			}
		}
	}
}

// TestCancel checks that each side stops if its context is canceled or the other side fails.
func TestCancel(t *testing.T) {
	from, to := ahead(t), newNode(t)
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	s, release := from.state()
	defer release()
	var b bytes.Buffer
	if err := WriteRecords(gone, &b, s, nil); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if err := WriteDB(gone, &b, DBOptions{}, s, nil); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	whole, m := from.records()
	if _, err := Receive(
		gone,
		options(to.fs),
		m,
		FormatRecords,
		bytes.NewReader(whole),
	); !errors.Is(
		err,
		context.Canceled,
	) {
		t.Fatal(err)
	}
	broken := errors.New("broken pipe")
	if err := WriteRecords(t.Context(), failing{broken}, s, nil); !errors.Is(err, broken) {
		t.Fatal(err)
	}
	if _, err := Receive(t.Context(), options(to.fs), m, FormatRecords, failing{broken}); !errors.Is(err, broken) {
		t.Fatal(err)
	}
	if err := WriteDB(t.Context(), failing{broken}, DBOptions{}, s, nil); !errors.Is(err, broken) {
		t.Fatal(err)
	}
	s.Records = func(func(revlog.Record) bool) error { return broken }
	if err := WriteDB(t.Context(), &b, DBOptions{}, s, nil); !errors.Is(err, broken) {
		t.Fatal(err)
	}
	if err := WriteRecords(t.Context(), &b, s, nil); !errors.Is(err, broken) {
		t.Fatal(err)
	}
	s.Checkpoint.Revision = 0
	if err := WriteRecords(t.Context(), &b, s, nil); err == nil {
		t.Fatal("an impossible position was sent")
	}
}

type failing struct{ err error }

func (f failing) Write([]byte) (int, error) { return 0, f.err }
func (f failing) Read([]byte) (int, error)  { return 0, f.err }

// TestPace checks that the pace function is told about every byte before that byte is sent.
func TestPace(t *testing.T) {
	from := ahead(t)
	s, release := from.state()
	defer release()
	told := 0
	var b bytes.Buffer
	must(t, WriteRecords(t.Context(), &b, s, func(n int) { told += n }))
	if told != b.Len()-headerBytes {
		t.Fatalf("WriteRecords reported %d bytes of progress, want the %d written minus the header", told, b.Len())
	}
	told = 0
	b.Reset()
	must(t, WriteDB(t.Context(), &b, DBOptions{}, s, func(n int) { told += n }))
	if told < b.Len() || told > b.Len()*(readWeight+1)/readWeight {
		t.Fatalf("WriteDB reported %d bytes of progress, want the %d written plus at most the weighted reads",
			told, b.Len())
	}
}

// TestSeveralAttempts checks that two transfers of the same index do not affect each other, and that
// Discard deletes the files.
func TestSeveralAttempts(t *testing.T) {
	from, to := ahead(t), behind(t)
	b, m := from.records()
	first, err := Receive(t.Context(), options(to.fs), m, FormatRecords, bytes.NewReader(b))
	must(t, err)
	second, err := Receive(t.Context(), options(to.fs), m, FormatRecords, bytes.NewReader(b))
	must(t, err)
	if first.Dir == second.Dir {
		t.Fatal("two calls to Receive used the same directory")
	}
	must(t, first.Discard())
	gone, err := to.install(second)
	must(t, err)
	<-gone
	same(t, "installed", to.summary(), from.summary())
	if err := second.Discard(); err == nil {
		t.Fatal("a committed state was discarded")
	}
	if names, _ := to.fs.List(memberDir); len(names) != 2 {
		t.Fatalf("the directory holds %v, want 2 entries", names)
	}
}

// TestCommitFails checks that a snapshot cannot be discarded if its checkpoint may be on disk, but can
// be after ErrNoSpace.
func TestCommitFails(t *testing.T) {
	b, m := ahead(t).records()
	for _, c := range []struct {
		op   memfs.Op
		err  error
		goes bool
	}{{memfs.OpWrite, vfs.ErrNoSpace, true}, {memfs.OpSyncDir, errors.New("injected"), false}} {
		faulty := memfs.NewFaulty(behind(t).fs)
		in, err := Receive(t.Context(), options(faulty), m, FormatRecords, bytes.NewReader(b))
		must(t, err)
		faulty.Inject(memfs.Rule{Op: c.op, Err: c.err})
		if err := in.Commit(snapDir); !errors.Is(err, c.err) {
			t.Fatalf("%v: got error %v, want %v", c.op, err, c.err)
		}
		faulty.Clear()
		if err := in.Discard(); (err == nil) != c.goes {
			t.Errorf("fault in %v: Discard() = %v, want success: %v", c.op, err, c.goes)
		}
		if !c.goes {
			must(t, in.Log.Close())
		}
	}
}

// TestAuthIsKept checks that auth entries are unchanged by an import followed by an export.
func TestAuthIsKept(t *testing.T) {
	from, to := ahead(t), behind(t)
	var err error
	from.small.auth, err = encodeAuth(authSample())
	must(t, err)
	b, m := from.db()
	in, err := Receive(t.Context(), options(to.fs), m, FormatDB, bytes.NewReader(b))
	must(t, err)
	gone, err := to.install(in)
	must(t, err)
	<-gone
	entries, err := decodeAuth(to.small.auth)
	must(t, err)
	if len(entries) != len(authSample()) {
		t.Fatalf("got %d auth entries, want %d", len(entries), len(authSample()))
	}
	b, m = to.records()
	third := newNode(t)
	in, err = Receive(t.Context(), options(third.fs), m, FormatRecords, bytes.NewReader(b))
	must(t, err)
	gone, err = third.install(in)
	must(t, err)
	<-gone
	if !bytes.Equal(third.small.auth, to.small.auth) {
		t.Fatal("auth got lost on the way")
	}
}

// TestLeaseCheckpointsStayWithKeelson checks that lease checkpoints are sent to another Keelson member, but
// are left out of a database file, which etcd may read.
func TestLeaseCheckpointsStayWithKeelson(t *testing.T) {
	from := newNode(t)
	from.small.leases.Checkpoint(77, 44)
	if got := exported(t, from).Content.Leases; len(got) != 1 || got[0].TTL != 600 || got[0].Remaining != 0 {
		t.Errorf("leases in the database = %+v, want one of 600 s without a remaining TTL", got)
	}
	b, m := from.records()
	in, err := Receive(t.Context(), options(newNode(t).fs), m, FormatRecords, bytes.NewReader(b))
	must(t, err)
	defer in.Close()
	small, err := readSections(in.Checkpoint)
	must(t, err)
	if got, _ := small.leases.Lookup(77); got.Remaining != 44 {
		t.Errorf("lease received as records = %+v, want a remaining TTL of 44 s", got)
	}
}
