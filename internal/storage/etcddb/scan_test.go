package etcddb

import (
	"encoding/binary"
	"errors"
	"path/filepath"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

// TestScan checks that Scan yields the same entries in the same order as bbolt.
func TestScan(t *testing.T) {
	name := onDisk(t, sample())
	var want, got []string
	db, err := bolt.Open(name, 0o600, &bolt.Options{ReadOnly: true})
	must(t, err)
	var size int64
	err = db.View(func(tx *bolt.Tx) error {
		size = tx.Size()
		return tx.ForEach(func(bucket []byte, b *bolt.Bucket) error {
			want = append(want, string(bucket))
			return b.ForEach(func(k, v []byte) error {
				want = append(want, string(k)+"="+string(v))
				return nil
			})
		})
	})
	must(t, errors.Join(err, db.Close()))
	scanned, err := Scan(vfs.OS{}, filepath.ToSlash(name), func(bucket string) error {
		got = append(got, bucket)
		return nil
	}, func(k, v []byte) error {
		got = append(got, string(k)+"="+string(v))
		return nil
	})
	if err != nil || scanned != size || len(got) != len(want) {
		t.Fatalf("Scan returned %v after %d bytes, want %d; got %d entries, want %d",
			err, scanned, size, len(got), len(want))
	}
	for i := range want {
		if got[i] != want[i] {
			t.Fatalf("entry %d is %q, bbolt says %q", i, got[i], want[i])
		}
	}
	enough := errors.New("enough")
	stop := func(string) error { return enough }
	if _, err := Scan(vfs.OS{}, filepath.ToSlash(name), stop, nil); !errors.Is(err, enough) {
		t.Errorf("Scan with a failing visitor: error = %v, want the visitor's error", err)
	}
}

// TestLock checks that bbolt's lock allows one writer or several readers.
func TestLock(t *testing.T) {
	name := written(t, sample())
	db, err := bolt.Open(name, 0o600, nil)
	must(t, err)
	if _, err := Lock(name, time.Millisecond); !errors.Is(err, ErrBusy) {
		t.Errorf("Lock while a writer has the file = %v, want ErrBusy", err)
	}
	must(t, db.Close())
	lock, err := Lock(name, time.Second)
	must(t, err)
	if db, err := bolt.Open(name, 0o600, &bolt.Options{Timeout: time.Millisecond}); err == nil {
		t.Error("a writer in spite of the lock", db.Close())
	}
	if err := lock.Close(); err != nil {
		t.Error(err)
	}
}

func TestParseRevision(t *testing.T) {
	for _, tombstone := range []bool{false, true} {
		b := base.AppendRevision(nil, base.Revision{Main: 7, Sub: 9}, tombstone)
		if rev, dead, err := ParseRevision(b); err != nil || rev.Main != 7 || rev.Sub != 9 || dead != tombstone {
			t.Errorf("ParseRevision(%x) = %v, %t, %v; want revision 7.9, %t, nil", b, rev, dead, err, tombstone)
		}
		binary.BigEndian.PutUint64(b, 1<<63)
		if _, _, err := ParseRevision(b); err == nil {
			t.Errorf("ParseRevision(%x) succeeded, want an error", b)
		}
	}
}

// FuzzScan checks that Scan terminates on any input.
func FuzzScan(f *testing.F) {
	theirs, err := vfs.ReadFile(vfs.OS{}, onDisk(f, sample()), 1<<30)
	if err != nil {
		f.Fatal(err)
	}
	for _, b := range [][]byte{theirs, encoded(f, sample())} {
		f.Add(b, 0, byte(0))
		f.Add(b, 4096+8, byte(1))
		f.Add(b, 3*4096+20, byte(255))
	}
	f.Fuzz(func(t *testing.T, b []byte, at int, change byte) {
		if at >= 0 && at < len(b) {
			b[at] ^= change
		}
		disk := memfs.NewMem()
		must(t, vfs.WriteFile(disk, "db", b))
		n := 0
		_, err := Scan(disk, "db", func(string) error { return nil }, func(k, v []byte) error {
			n += len(k) + len(v)
			return nil
		})
		if err != nil && !errors.Is(err, ErrFormat) {
			t.Fatal(err)
		}
	})
}
