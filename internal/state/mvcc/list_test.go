package mvcc

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/storage/revlog"
)

// elements reads a list to its end and checks Len and Bytes.
func elements(l *Listing) (kvs [][]byte, err error) {
	bytes := 0
	for l.Len() > 0 {
		kv, err := l.Next()
		if err != nil {
			return kvs, err
		}
		bytes += wire.SizeElement(len(kv))
		kvs = append(kvs, slices.Clone(kv))
	}
	if bytes != l.Bytes() {
		return kvs, errors.New("the elements are not as long as was said")
	}
	return kvs, nil
}

// listed returns the result of Range, but reads it through List.
func listed(v *View, o RangeOptions) (RangeResult, error) {
	l, err := v.List(context.Background(), o)
	if err != nil {
		return RangeResult{}, err
	}
	kvs, err := elements(l)
	return RangeResult{KVs: kvs, Count: l.Count, More: l.More, Revision: l.Revision}, err
}

// TestListDamaged checks that a damaged value is detected when its record is read and a damaged header
// when it is located, and that the preceding records are still returned.
func TestListDamaged(t *testing.T) {
	for name, fs := range map[string]vfs.FS{"mapped": memfs.NewMem(), "not mapped": memfs.NewMemWithoutMap()} {
		t.Run(name, func(t *testing.T) {
			m := newMemberOpts(t, revlog.Options{FS: fs, SegmentBytes: 4 << 10, TailBytes: 512})
			m.put("a", "fine")
			m.put("b", strings.Repeat("damaged", 20))
			for range 40 {
				m.put("c", strings.Repeat("filler", 20))
			}
			c := m.checkpoint()
			m.close()
			if !flip(t, fs, []byte("damageddamaged")) {
				t.Fatal("the value is in no segment")
			}
			m.restart(c)
			v := m.View()
			defer v.Release()
			var damage *revlog.CorruptError
			l, err := v.List(t.Context(), RangeOptions{KeyRange: everything})
			if name == "mapped" {
				if err != nil || l.Len() != 3 {
					t.Fatalf("List returned error %v, want a list of 3 elements", err)
				}
				for range 2 { // the error is permanent
					var kvs [][]byte
					if kvs, err = elements(l); err == nil {
						t.Fatalf("got %d elements from a damaged log, want an error", len(kvs))
					}
				}
				if l.Len() != 2 {
					t.Errorf("%d elements are left, the one before the damaged one was not given", l.Len())
				}
			}
			if !errors.As(err, &damage) || damage.File == "" {
				t.Errorf("%v, want a *revlog.CorruptError", err)
			}
			if _, err := v.List(t.Context(), RangeOptions{KeyRange: everything, KeysOnly: true}); err != nil {
				t.Errorf("keys-only List failed: %v", err)
			}
		})
	}
}

// TestListIsReadLate checks that a list is not affected by later changes.
func TestListIsReadLate(t *testing.T) {
	m := newMember(t)
	for range 3 {
		for i := range 40 {
			m.put(string(rune('a'+i)), strings.Repeat("old", 20))
		}
	}
	v := m.View()
	defer v.Release()
	o := RangeOptions{KeyRange: base.KeyRange{Key: []byte("b"), End: []byte{0}}}
	want, err := v.Range(t.Context(), o)
	must(t, err)
	l, err := v.List(t.Context(), o)
	must(t, err)
	for i := range 40 {
		m.put(string(rune('a'+i)), "new")
	}
	must(t, m.Compact(m.Revision()))
	m.Publish()
	for more := true; more; {
		if more, err = m.CompactStep(1000); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := m.log.Reclaim(t.Context(), 0, nil); err != nil {
		t.Fatal(err)
	}
	got, err := elements(l)
	if err != nil || len(got) != len(want.KVs) {
		t.Fatalf("the list has %d elements (error: %v), want %d", len(got), err, len(want.KVs))
	}
	for i := range got {
		if string(got[i]) != string(want.KVs[i]) {
			t.Fatalf("element %d = %q, want %q", i, got[i], want.KVs[i])
		}
	}
}

// TestSortsAtOnce checks that large sorted or filtered lists wait for each other and small ones do not.
func TestSortsAtOnce(t *testing.T) {
	m := newMemberOpts(t, revlog.Options{FS: memfs.NewMem()})
	tx := m.Begin()
	for i := range shortWalk + 1 {
		must(t, tx.Put(binary.BigEndian.AppendUint32(nil, uint32(i)), nil, 0))
	}
	tx.End()
	m.Publish()
	v := m.View()
	defer v.Release()
	for range cap(m.walks) {
		m.walks <- struct{}{}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	o := RangeOptions{KeyRange: everything, SortTarget: TargetMod, SortOrder: SortDescend}
	if _, err := v.List(ctx, o); !errors.Is(err, context.Canceled) {
		t.Errorf("List of a large range: error = %v, want context.Canceled", err)
	}
	synctest.Test(t, func(t *testing.T) {
		r := v.reader
		r.walks = make(chan struct{}) // no slot is free
		for _, row := range []struct {
			limit int64
			want  error
		}{{2, nil}, {0, context.DeadlineExceeded}} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := r.List(
				ctx,
				RangeOptions{KeyRange: everything, MinMod: 1, Limit: row.limit},
			); !errors.Is(
				err,
				row.want,
			) {
				t.Errorf("filtered List with limit %d: error = %v, want %v", row.limit, err, row.want)
			}
		}
	})
	o.Key = binary.BigEndian.AppendUint32(nil, 1)
	if _, err := v.List(t.Context(), o); err != nil {
		t.Errorf("List of a small range failed: %v", err)
	}
	<-m.walks
	o.KeyRange = everything
	for range 3 {
		if _, err := v.List(t.Context(), o); err != nil {
			t.Errorf("List of a large range failed: %v", err)
		}
	}
}

// TestLongList checks that a list that is located in several parts equals the result of Range.
func TestLongList(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	m := newMemberOpts(t, revlog.Options{FS: memfs.NewMem()})
	const keys = 2*listedAtOnce + 1000
	tx := m.Begin()
	for i := range keys {
		key := binary.BigEndian.AppendUint32([]byte("k"), uint32(i))
		if i < 400 { // a list of keys takes more memory here
			key = append(key, make([]byte, 10<<10)...)
		}
		must(t, tx.Put(key, nil, 0))
	}
	tx.End()
	m.Publish()
	first := m.Revision()
	tx = m.Begin()
	must(t, tx.Put([]byte("k\x00\x01"), nil, 0))
	later := tx.DeferRange(RangeOptions{KeyRange: everything})
	tx.End()
	m.Publish()
	v := m.View()
	defer v.Release()
	for i, o := range []RangeOptions{
		{}, {Limit: listedAtOnce}, {Limit: listedAtOnce + 1}, {Limit: keys + 1}, {Limit: keys + 2},
		{Revision: first}, {KeysOnly: true},
		{KeysOnly: true, Limit: 300}, {KeysOnly: true, Revision: first, Limit: keys},
		{MinMod: first + 1}, {MinMod: 1, Limit: keys}, {SortOrder: SortDescend},
	} {
		plain := i == 0
		o.KeyRange = everything
		want, err := v.Range(t.Context(), o)
		must(t, err)
		l, err := v.List(t.Context(), o)
		must(t, err)
		if o.SortOrder != SortDescend && (l.unread.Len() > listedAtOnce || len(l.made) > maxBuiltBytes/10) {
			t.Errorf("%+v: the list holds %d elements, more than its limits allow", o, l.unread.Len()+len(l.made))
		}
		if plain {
			if l, err = v.ListDeferred(t.Context(), later, false); err != nil || l.unread.Len() > 0 {
				t.Fatalf("ListDeferred holds %d elements (error: %v), want none", l.unread.Len(), err)
			}
		}
		if l.Count != want.Count || l.More != want.More || l.Len() != len(want.KVs) {
			t.Fatalf(
				"%+v: count %d, more %v, %d elements, want %d, %v, %d",
				o,
				l.Count,
				l.More,
				l.Len(),
				want.Count,
				want.More,
				len(want.KVs),
			)
		}
		got, err := elements(l)
		must(t, err)
		for i := range want.KVs {
			if !bytes.Equal(got[i], want.KVs[i]) {
				t.Fatalf("%+v: element %d is %.100q, want %.100q", o, i, got[i], want.KVs[i])
			}
		}
	}
}
