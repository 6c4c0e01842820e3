package backup

import (
	"bufio"
	"bytes"
	"errors"
	"math"
	"runtime"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
)

func TestLargeItemIsAllocatedOnce(t *testing.T) {
	const size = 16 << 20
	var payload bytes.Buffer
	w := bufio.NewWriter(&payload)
	must(t, errors.Join(writeItem(w, item{kind: itemPut, data: make([]byte, size)}), w.Flush()))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	read := 0
	must(t, readItems(&payload, func(it item) error {
		read += len(it.data)
		return nil
	}))
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; read != size || got > size*3/2 {
		t.Errorf("reading %d bytes allocated %d; want %d bytes read and at most %d allocated", read, got, size, size*3/2)
	}
}

func TestHugeRevisionIsDamage(t *testing.T) {
	disk := memfs.NewMem()
	must(t, disk.MkdirAll("/b"))
	s, err := OpenStore("file:///b", Outside{FS: disk, Clock: clock.Real{}})
	must(t, err)
	r := NewRepository(s, nil)
	huge := Position{Revision: math.MaxInt64}
	for _, header := range []any{
		&Heartbeat{Tip: huge}, &Manifest{Position: huge}, &Log{To: huge},
		&Manifest{Position: Position{CompactRevision: maxRevision + 1}},
		&Segment{Marks: []Mark{{Revision: maxRevision + 1}}},
		&Description{Generation: base.Generation{ID: 1, BranchRevision: maxRevision + 1}},
	} {
		must(t, r.putHeader(t.Context(), "forged", header))
		_, err := r.getHeader(t.Context(), "forged", header)
		damage, ok := errors.AsType[*DamagedError](err)
		if !ok || damage.Name != "forged" || !strings.Contains(err.Error(), "exceeds the limit") {
			t.Errorf("reading %+v returned %v, want a *DamagedError about the revision", header, err)
		}
	}
}

func TestKeyInPlaceOfFileName(t *testing.T) {
	member, restore, err := GenerateKeys(nil)
	must(t, err)
	for _, text := range [][]byte{member, restore} {
		_, err := readKeyFile(memfs.NewMem(), string(text))
		if err == nil || strings.Contains(err.Error(), signerPrefix) || strings.Contains(err.Error(), "AGE-SECRET") {
			t.Errorf("readKey returned %v, want an error that does not quote the key", err)
		}
	}
}
