package mvcc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"keelson/internal/base"
)

// pickKey reproduces the sequence of keys used for etcd's golden hashes.
func pickKey(i int64) string {
	switch {
	case i%142 == 30:
		return "zenek"
	case i%71 == 30:
		return "xavery"
	}
	return []string{"alice", "bob", "celine", "dominik", "eve", "frederica", "gorge"}[i%7]
}

// goldenHash is a row of the tables in etcd's server/storage/mvcc/hash_test.go. These values
// must never change.
type goldenHash struct {
	hash              uint32
	compact, revision int64
}

var goldenMid = []goldenHash{
	{4082599214, -1, 35}, {2279933401, 35, 106}, {3284231217, 106, 177}, {126286495, 177, 248},
	{900108730, 248, 319}, {2475485232, 319, 390}, {1226296507, 390, 461}, {2503661030, 461, 532},
	{4155130747, 532, 603}, {106915399, 603, 674}, {406914006, 674, 745}, {1882211381, 745, 816},
	{806177088, 816, 887}, {664311366, 887, 958}, {1496914449, 958, 1029}, {2434525091, 1029, 1100},
	{3988652253, 1100, 1171}, {1122462288, 1171, 1242}, {724436716, 1242, 1883},
}

var goldenLast = []goldenHash{
	{1913897190, -1, 73}, {224860069, 73, 145}, {1565167519, 145, 217}, {1566261620, 217, 289},
	{2037173024, 289, 361}, {691659396, 361, 433}, {2713730748, 433, 505}, {3919322507, 505, 577},
	{769967540, 577, 649}, {2909194793, 649, 721}, {1576921157, 721, 793}, {4067701532, 793, 865},
	{2226384237, 865, 937}, {2923408134, 937, 1009}, {2680329256, 1009, 1081}, {1546717673, 1081, 1153},
	{2713657846, 1153, 1225}, {1046575299, 1225, 1297}, {2017735779, 1297, 2508},
}

// TestGoldenHashes replays the changes of etcd's tables, once before and once after the
// physical part of the compactions.
func TestGoldenHashes(t *testing.T) {
	const cycle, total = 71, 1210
	for _, physical := range []bool{false, true} {
		for name, golden := range map[string][]goldenHash{"mid": goldenMid, "last": goldenLast} {
			t.Run(fmt.Sprintf("%s physical %v", name, physical), func(t *testing.T) {
				m := newMember(t)
				var got []goldenHash
				check := func(rev int64) {
					h, _, err := m.HashKV(context.Background(), rev)
					must(t, err)
					got = append(got, goldenHash{h.Hash, h.CompactRev, h.Revision})
					must(t, m.Compact(h.Revision))
					m.Publish()
					if physical {
						m.finish(10)
					}
				}
				rounds := func(from, count int64) {
					for i := from; i <= from+count; i++ {
						m.put(pickKey(i), fmt.Sprint(i))
					}
					switch {
					case name == "last":
						check(0)
					default:
						check(from + count/2)
					}
				}
				rev := int64(0)
				for ; rev < total; rev += cycle {
					rounds(rev, cycle)
				}
				rounds(rev, total)
				if !slices.Equal(got, golden) {
					t.Errorf("got  %v\nwant %v", got, golden)
				}
			})
		}
	}
}

// TestCompactionHashEqualsHash checks that a compaction's cached hash equals what HashKV returned
// before the compaction.
func TestCompactionHashEqualsHash(t *testing.T) {
	m := newMember(t)
	var want []KVHash
	for i := int64(0); i < 1210; i++ {
		if i%67 == 0 {
			m.del(pickKey(i + 83))
		} else {
			m.put(pickKey(i), fmt.Sprint(i))
		}
		if i%71 != 70 {
			continue
		}
		h, _, err := m.HashKV(context.Background(), 0)
		must(t, err)
		want = append(want, h)
		m.compact(m.Revision())
	}
	// Only the hashes of the ten highest revisions are kept.
	want = want[len(want)-maxCachedHashes:]
	for _, h := range want {
		got, current, err := m.HashKV(context.Background(), h.Revision)
		if err != nil || got != h || current != m.Revision() {
			t.Errorf("cached hash of %d: %+v current %d, %v; want %+v", h.Revision, got, current, err, h)
		}
	}
	m.reopen()
	for _, h := range want {
		if got, _, err := m.HashKV(context.Background(), h.Revision); err != nil || got != h {
			t.Errorf("cached hash of %d after a restart: %+v, %v; want %+v", h.Revision, got, err, h)
		}
	}
}

// TestHashWithinBytes checks that no hash is cached if the live bytes exceed the limit.
func TestHashWithinBytes(t *testing.T) {
	m := newMember(t)
	m.Store.cfg.HashMaxBytes = 1000
	m.put("a", "small")
	m.compact(2)
	if _, ok := m.hashes.Load().get(2); !ok {
		t.Error("a small store was not hashed")
	}
	m.put("a", strings.Repeat("x", 1000))
	m.compact(3)
	if _, ok := m.hashes.Load().get(3); ok {
		t.Error("a large store was hashed")
	}
}

// TestHashesBounded checks that while one hash is being computed and another is waiting, a third
// compaction is not hashed and its view is released.
func TestHashesBounded(t *testing.T) {
	m := newMember(t)
	m.put("a", "1")
	m.hashes.Load().mu.Lock()
	m.hashes.Load().mu.busy = true // as if a hash were being computed
	m.hashes.Load().mu.Unlock()
	v := m.View()
	defer v.Release()
	before := v.refs.Load()
	for rev := int64(2); rev < 5; rev++ {
		m.hashes.Load().submit(m.View(), scheduled{at: rev, prev: rev - 1, hash: true})
	}
	if got := v.refs.Load(); got != before+1 {
		t.Errorf("%d references, want %d: one job waits", got, before+1)
	}
	m.hashes.Load().close()
	if got := v.refs.Load(); got != before {
		t.Errorf("%d references after close, want %d", got, before)
	}
	m.hashes.Load().submit(m.View(), scheduled{at: 9})
	if got := v.refs.Load(); got != before {
		t.Errorf("%d references after a late submit, want %d", got, before)
	}
}

// TestHashAwaited checks that a request that arrives during the computation gets the hash relative to
// the previous compaction, not to the compaction that has just finished.
func TestHashAwaited(t *testing.T) {
	m := newMember(t)
	m.put("a", "1")
	m.put("a", "2")
	want, _, err := m.HashKV(context.Background(), 0)
	must(t, err)
	slow := &hashJob{view: m.View(), c: scheduled{at: 3, prev: NeverCompacted, hash: true}, ended: make(chan struct{})}
	m.hashes.Load().mu.Lock()
	m.hashes.Load().mu.busy, m.hashes.Load().mu.running = true, slow
	m.hashes.Load().mu.Unlock()
	// This job waits for the preceding job.
	m.hashes.Load().submit(m.View(), scheduled{at: 2, prev: NeverCompacted, hash: true})

	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for rev := range int64(2) {
		if _, _, err := m.HashKV(ctx, 2+rev); !errors.Is(err, context.Canceled) {
			t.Errorf("the hash at %d was not waited for: %v", 2+rev, err)
		}
	}
	result := make(chan KVHash)
	go func() {
		h, _, err := m.HashKV(context.Background(), 3)
		if err != nil {
			t.Error(err)
		}
		result <- h
	}()
	m.hashes.Load().idle.Add(1)
	go m.hashes.Load().run(slow)
	if got := <-result; got != want {
		t.Errorf("hash = %+v, want %+v", got, want)
	}
	m.hashes.Load().idle.Wait()
}

func TestCancelledHash(t *testing.T) {
	m := newMemberOpts(t, revlogOptions(1<<20))
	tx := m.Begin()
	for i := range 2 * ctxEvery {
		must(t, tx.Put(fmt.Appendf(nil, "k%06d", i), nil, 0))
	}
	tx.End()
	m.Publish()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, _, err := m.HashKV(ctx, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("HashKV error = %v, want context.Canceled", err)
	}
	if _, _, err := m.Hash(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Hash error = %v, want context.Canceled", err)
	}
	v := m.View()
	defer v.Release()
	for _, rev := range []int64{0, 2} {
		o := RangeOptions{KeyRange: base.KeyRange{Key: []byte{0}, End: []byte{0}}, Revision: rev}
		if _, err := v.Range(ctx, o); !errors.Is(err, context.Canceled) {
			t.Errorf("Range at revision %d: error = %v, want context.Canceled", rev, err)
		}
	}
}

// TestHashIgnoresProgress checks that Hash does not depend on a compaction's progress or on restarts.
func TestHashIgnoresProgress(t *testing.T) {
	m := newMember(t)
	for i := range int64(200) {
		m.put(pickKey(i), fmt.Sprint(i))
	}
	m.del("alice")
	m.put("bob", "after")
	must(t, m.Compact(m.Revision()-1))
	m.Publish()
	want, _, err := m.Hash(context.Background())
	must(t, err)
	check := func(when string) {
		t.Helper()
		if got, rev, err := m.Hash(context.Background()); err != nil || got != want || rev != m.Revision() {
			t.Errorf("%s: %d at %d, %v; want %d", when, got, rev, err, want)
		}
	}
	if _, err := m.CompactStep(50); err != nil {
		t.Fatal(err)
	}
	check("in the middle")
	m.finish(50)
	check("at the end")
	m.reopen()
	check("after a restart")
}

func FuzzHashSection(f *testing.F) {
	h := newHashCache(nil, []KVHash{{1, -1, 5}, {2, 5, 9}})
	f.Add(h.encode())
	f.Add([]byte{})
	f.Add([]byte{hashSectionVersion})
	f.Add([]byte{9, 1, 2})
	f.Add(bytes.Repeat([]byte{1}, 1+2*hashEntryBytes))
	f.Fuzz(func(t *testing.T, b []byte) {
		hs, err := DecodeHashes(b)
		if err != nil {
			return
		}
		again, err := DecodeHashes(newHashCache(nil, hs).encode())
		if err != nil || !slices.Equal(again, hs) {
			t.Errorf("round trip of %v = %v, %v; want it unchanged", hs, again, err)
		}
	})
}
