package revlog

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// benchLog returns a log of n records with 40-byte keys and payloads of the given
// size, on the real disk.
func benchLog(tb testing.TB, keys *encryption.Keys, n int, payloadBytes int) (*Log, Options) {
	tb.Helper()
	opts := Options{FS: vfs.OS{}, Dir: tb.TempDir(), NoSync: true, Keys: keys}
	l := mustCreate(tb, opts)
	a := newBenchAppender(l, payloadBytes)
	for range n {
		if err := a.next(); err != nil {
			tb.Fatal(err)
		}
	}
	return l, opts
}

// plainAndEncrypted runs a benchmark in both modes.
func plainAndEncrypted(b *testing.B, f func(b *testing.B, keys *encryption.Keys)) {
	b.Run("plain", func(b *testing.B) { f(b, nil) })
	b.Run("encrypted", func(b *testing.B) { f(b, keysOf(1, 1)) })
}

// benchAppender appends records without allocating.
type benchAppender struct {
	log *Log
	m   Meta
	kv  []byte
}

func newBenchAppender(l *Log, payloadBytes int) *benchAppender {
	a := &benchAppender{log: l, kv: make([]byte, max(payloadBytes, 42))}
	key := []byte("/registry/pods/namespace-0001/pod-000001")
	a.kv[0], a.kv[1] = 0x0a, byte(len(key))
	copy(a.kv[2:], key)
	a.m = Meta{Rev: base.Revision{Main: 1}, Create: 1, Version: 1, Key: a.kv[2 : 2+len(key)]}
	return a
}

func (a *benchAppender) next() error {
	a.m.Rev.Main++
	a.m.Prev.Main = a.m.Rev.Main - 1
	a.m.Version++
	_, err := a.log.Append(&a.m, a.kv)
	return err
}

func BenchmarkAppend(b *testing.B) {
	for _, size := range []int{100, 1024} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			plainAndEncrypted(b, func(b *testing.B, keys *encryption.Keys) {
				l := mustCreate(b, Options{FS: vfs.OS{}, Dir: b.TempDir(), NoSync: true, Keys: keys})
				a := newBenchAppender(l, size)
				b.SetBytes(int64(size))
				b.ReportAllocs()
				for b.Loop() {
					if err := a.next(); err != nil {
						b.Fatal(err)
					}
				}
				b.StopTimer()
				if err := l.Close(); err != nil {
					b.Fatal(err)
				}
			})
		})
	}
}

// BenchmarkList does what the server does for a list of 10,000 records: it locates them, and copies
// each one into the response.
func BenchmarkList(b *testing.B) {
	for _, size := range []int{100, 512, 4096} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			plainAndEncrypted(b, func(b *testing.B, keys *encryption.Keys) {
				l, _ := benchLog(b, keys, 100_000, size)
				l.housekeep()
				v := l.Publish()
				revs, sizes := make([]base.Revision, 10_000), make([]int, 10_000)
				for i, k := range rand.New(rand.NewPCG(1, 1)).Perm(100_000)[:len(revs)] {
					revs[i].Main = 2 + int64(k)
				}
				b.ReportAllocs()
				for b.Loop() {
					find := v.Locator()
					if err := find.Find(revs, sizes); err != nil {
						b.Fatal(err)
					}
					response := make([]byte, len(revs)*size)
					rest := response
					for r := v.Read(find.Locations); r.Len() > 0; {
						kv, _, err := r.Next()
						if err != nil {
							b.Fatal(err)
						}
						rest = rest[copy(rest, kv):]
					}
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(len(revs)), "ns/record")
				v.Release()
				if err := l.Close(); err != nil {
					b.Fatal(err)
				}
			})
		})
	}
}

func BenchmarkGet(b *testing.B) {
	for _, size := range []int{100, 512, 1024} {
		l, _ := benchLog(b, nil, 200_000, size)
		l.housekeep()
		v := l.Publish()
		for where, from := range map[string]base.Revision{"anywhere": {Main: 2}, "tail": {Main: 200_001 - 100}} {
			b.Run(fmt.Sprintf("%s/%d", where, size), func(b *testing.B) {
				rng := rand.New(rand.NewPCG(1, 1))
				b.ReportAllocs()
				for b.Loop() {
					if _, err := v.Get(base.Revision{Main: from.Main + rng.Int64N(200_002-from.Main)}); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
		v.Release()
		if err := l.Close(); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkGetAll reads the same records as BenchmarkGet, 500 at a time.
func BenchmarkGetAll(b *testing.B) {
	for _, size := range []int{100, 1024} {
		b.Run(fmt.Sprintf("anywhere/%d", size), func(b *testing.B) {
			plainAndEncrypted(b, func(b *testing.B, keys *encryption.Keys) {
				l, _ := benchLog(b, keys, 200_000, size)
				l.housekeep()
				v := l.Publish()
				rng := rand.New(rand.NewPCG(1, 1))
				revs := make([]base.Revision, 500)
				var payloads [][]byte
				b.ReportAllocs()
				for b.Loop() {
					for i := range revs {
						revs[i].Main = 2 + rng.Int64N(200_000)
					}
					var err error
					if payloads, err = v.GetAll(payloads[:0], revs); err != nil {
						b.Fatal(err)
					}
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/500, "ns/record")
				v.Release()
				if err := l.Close(); err != nil {
					b.Fatal(err)
				}
			})
		})
	}
}

// BenchmarkReadWithoutMap measures Get and Scan with system calls, see
// docs/internals/adr/0001.
func BenchmarkReadWithoutMap(b *testing.B) {
	l, _ := benchLog(b, nil, 200_000, 512)
	l.housekeep()
	v := l.Publish()
	for _, src := range v.sources() {
		if mp := src.file.mapping.Swap(nil); mp != nil {
			if err := mp.unmap(); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.Run("get", func(b *testing.B) {
		rng := rand.New(rand.NewPCG(1, 1))
		b.ReportAllocs()
		for b.Loop() {
			if _, err := v.Get(base.Revision{Main: 2 + rng.Int64N(200_000)}); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("scan", func(b *testing.B) {
		b.SetBytes(l.Stats().Bytes)
		for b.Loop() {
			if err := v.Scan(base.Revision{}, base.Revision{Main: 1 << 40}, func(Record) bool { return true }); err != nil {
				b.Fatal(err)
			}
		}
	})
	v.Release()
	if err := l.Close(); err != nil {
		b.Fatal(err)
	}
}

func BenchmarkScan(b *testing.B) {
	plainAndEncrypted(b, func(b *testing.B, keys *encryption.Keys) {
		l, _ := benchLog(b, keys, 200_000, 512)
		v := l.Publish()
		b.SetBytes(l.Stats().Bytes)
		b.ReportAllocs()
		for b.Loop() {
			n := 0
			err := v.Scan(base.Revision{}, base.Revision{Main: 1 << 40}, func(Record) bool { n++; return true })
			if err != nil || n != 200_000 {
				b.Fatalf("Scan visited %d records (error: %v), want 200000", n, err)
			}
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/200_000, "ns/record")
		v.Release()
		if err := l.Close(); err != nil {
			b.Fatal(err)
		}
	})
}

func BenchmarkOpenAndMetasMillion(b *testing.B) {
	l, opts := benchLog(b, nil, 1_000_000, 256)
	man := l.Capture()
	if err := l.SyncTo(man); err != nil {
		b.Fatal(err)
	}
	if err := l.Close(); err != nil {
		b.Fatal(err)
	}
	b.Run("open", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			l, err := Open(opts, man)
			if err != nil {
				b.Fatal(err)
			}
			if err := l.Close(); err != nil {
				b.Fatal(err)
			}
		}
	})
	l, err := Open(opts, man)
	if err != nil {
		b.Fatal(err)
	}
	b.Run("metas", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			n := 0
			if err := l.Metas(
				base.Revision{},
				func(batch []Meta) error { n += len(batch); return nil },
			); err != nil ||
				n != 1_000_000 {
				b.Fatalf("got metadata for %d records (error: %v), want 1000000", n, err)
			}
		}
	})
	if err := l.Close(); err != nil {
		b.Fatal(err)
	}
}

func BenchmarkReclaim(b *testing.B) {
	plainAndEncrypted(b, benchmarkReclaim)
}

func benchmarkReclaim(b *testing.B, keys *encryption.Keys) {
	for b.Loop() {
		b.StopTimer()
		l, _ := benchLog(b, keys, 300_000, 512)
		for rev := range int64(300_000) {
			if rev%2 == 0 {
				l.MarkDead(base.Revision{Main: rev + 2})
			}
		}
		if err := l.Rotate(); err != nil {
			b.Fatal(err)
		}
		l.Publish().Release()
		b.SetBytes(l.Stats().Bytes)
		b.StartTimer()
		for {
			more, err := l.Reclaim(context.Background(), 0.3, nil)
			if err != nil {
				b.Fatal(err)
			}
			if !more {
				break
			}
		}
		b.StopTimer()
		if err := l.Close(); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
	}
}

func TestAppendDoesNotAllocate(t *testing.T) {
	opts := Options{FS: vfs.OS{}, Dir: t.TempDir(), NoSync: true, Inline: true, FirstBytes: DefaultSegmentBytes}
	l := mustCreate(t, opts)
	a := newBenchAppender(l, 100)
	n := testing.AllocsPerRun(20, func() {
		for range 10_000 {
			must(t, a.next())
		}
	})
	if n > 20 { // tail buffers and growing position tables
		t.Errorf("10000 appends allocate %v times, want at most 20", n)
	}
	must(t, l.Close())
}

func TestGetDoesNotAllocate(t *testing.T) {
	opts := Options{FS: vfs.OS{}, Dir: t.TempDir(), NoSync: true, Inline: true, SegmentBytes: 1 << 20, TailBytes: 64 << 10}
	l := mustCreate(t, opts)
	a := newBenchAppender(l, 100)
	for range 30_000 {
		must(t, a.next())
	}
	v := l.Publish()
	for _, src := range v.sources() {
		for where, rev := range map[string]base.Revision{"first": src.tab.first(), "last": src.tab.last()} {
			if from, _ := src.extent(len(src.tab.pos) - 1); from < src.tailOff && src.file.mapping.Load() == nil {
				continue // without mappings a read needs memory
			}
			n := testing.AllocsPerRun(100, func() {
				if _, err := v.Get(rev); err != nil {
					t.Fatal(err)
				}
			})
			if n != 0 {
				t.Errorf("Get of the %s record of segment %d: %v allocations", where, src.file.id, n)
			}
		}
	}
	v.Release()
	must(t, l.Close())
}
