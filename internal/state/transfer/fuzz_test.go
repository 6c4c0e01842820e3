package transfer

import (
	"bytes"
	"context"
	"encoding/binary"
	"testing"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/revlog"
)

// reframe corrects the checksums of a stream, so that the fuzzer reaches the code after them.
func reframe(b []byte) []byte {
	if len(b) < headerBytes {
		return b
	}
	b = bytes.Clone(b)
	binary.LittleEndian.PutUint32(b[16:], sum(0, b[:16]))
	seq := uint64(0)
	for at := headerBytes; at+frameHeadBytes <= len(b); {
		end := at + frameHeadBytes + int(binary.LittleEndian.Uint32(b[at:]))
		if end+frameCRCBytes > len(b) || end < at {
			break
		}
		seq++
		binary.LittleEndian.PutUint32(b[end:], sum(seq, b[at:end]))
		at = end + frameCRCBytes
	}
	return b
}

// FuzzReceive checks that any input either fails without leaving files or yields a readable state.
func FuzzReceive(f *testing.F) {
	for _, txs := range []int{0, 1, 8} {
		n := newNode(f)
		n.write(1, txs, 40)
		if txs > 4 {
			n.compact(3)
		}
		b, _ := n.records()
		f.Add(b, true)
		db, _ := n.db()
		f.Add(db, false)
	}
	n := newNode(f)
	n.write(1, 8, 40)
	n.compact(3)
	_, m := n.records()
	f.Fuzz(func(t *testing.T, b []byte, records bool) {
		disk := memfs.NewMem()
		must(t, disk.MkdirAll(memberDir))
		format := FormatDB
		if records {
			format, b = FormatRecords, reframe(b)
		}
		in, err := Receive(context.Background(), options(disk), m, format, bytes.NewReader(b))
		if err != nil {
			if disk.UsedBytes() != 0 {
				t.Fatalf("%v, and %d bytes are left behind", err, disk.UsedBytes())
			}
			return
		}
		if store, err := in.Open(storeConfig()); err == nil {
			if _, _, err := store.HashKV(context.Background(), 0); err != nil {
				t.Fatal(err)
			}
			for store.CompactionPending() {
				_, err := store.CompactStep(10)
				must(t, err)
			}
			v := store.View()
			must(t, v.Records(func(revlog.Record) bool { return true }))
			v.Release()
		}
		must(t, in.Discard())
	})
}
