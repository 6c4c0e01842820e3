package mvcc

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"keelson/internal/base"
	"keelson/internal/storage/revlog"
)

// TestSizes checks that the sizes match a naive count over all retained records after puts, deletions,
// compactions and restarts, and that they add up to the log's live bytes.
func TestSizes(t *testing.T) {
	for seed := range uint64(8) {
		r := rand.New(rand.NewPCG(seed, 1))
		m := newMember(t)
		for range 8 {
			for range 100 {
				key := fmt.Sprintf("key/%d", r.IntN(40))
				if r.IntN(4) == 0 {
					m.del(key)
				} else {
					m.put(key, string(make([]byte, r.IntN(200))))
				}
			}
			switch r.IntN(3) {
			case 0:
				m.compact(m.Revision() - r.Int64N(40))
			case 1:
				m.reopen()
			}
			m.checkSizes()
		}
	}
}

func (m *member) checkSizes() {
	m.t.Helper()
	v := m.View()
	defer v.Release()
	want := map[string]KeySizes{}
	must(m.t, v.Records(func(r revlog.Record) bool {
		s, n := want[string(r.Key)], int64(len(revlog.AppendRecord(nil, &r)))
		s.History, s.Live, s.Records = s.History+s.Live, n, s.Records+1
		if r.Tombstone {
			s.History, s.Live = s.History+n, 0
		}
		want[string(r.Key)] = s
		return true
	}))
	sum := int64(0)
	must(m.t, v.Sizes(context.Background(), base.PrefixRange(nil), func(key []byte, got KeySizes) {
		if got != want[string(key)] {
			m.t.Errorf("sizes of key %s = %+v, want %+v", key, got, want[string(key)])
		}
		delete(want, string(key))
		sum += got.Live + got.History
	}))
	if len(want) > 0 {
		m.t.Errorf("Sizes did not report these keys: %v", want)
	}
	if st := m.log.Stats(); sum > st.LiveBytes || sum < st.LiveBytes-64*int64(st.Segments) {
		m.t.Errorf("the key sizes add up to %d bytes, want about the LiveBytes of %+v", sum, st)
	}
}

// TestSizesCanceled checks that a scan ends soon after its context is canceled.
func TestSizesCanceled(t *testing.T) {
	m := newMember(t)
	for i := range 1000 {
		m.put(fmt.Sprint(i), "")
	}
	v := m.View()
	defer v.Release()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	n := 0
	if err := v.Sizes(
		ctx,
		base.PrefixRange(nil),
		func([]byte, KeySizes) { n++ },
	); !errors.Is(err, context.Canceled) ||
		n > yieldBytes/recordBytes {
		t.Errorf("Sizes returned %v after %d keys, want context.Canceled after at most %d",
			err, n, yieldBytes/recordBytes)
	}
}

// BenchmarkSizes counts a million keys.
func BenchmarkSizes(b *testing.B) {
	m := filled(b, 1_000_000)
	b.ReportAllocs()
	for b.Loop() {
		v := m.View()
		n := 0
		must(b, v.Sizes(context.Background(), base.PrefixRange(nil), func([]byte, KeySizes) { n++ }))
		v.Release()
		if n != 1_000_000 {
			b.Fatalf("Sizes reported %d keys, want 1000000", n)
		}
	}
}
