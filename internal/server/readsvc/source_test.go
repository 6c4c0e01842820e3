package readsvc

import (
	"errors"
	"testing"

	"keelson/internal/base/wire"
	"keelson/internal/storage/revlog"
)

// damaged is a list whose last record is unreadable.
type damaged struct{ left, bytes int }

func (d *damaged) Len() int   { return d.left }
func (d *damaged) Bytes() int { return d.left * wire.SizeElement(d.bytes) }

func (d *damaged) Next() ([]byte, error) {
	d.left--
	if d.left == 0 {
		return nil, &revlog.CorruptError{File: "0001.seg", Offset: 32, Reason: "checksum does not match"}
	}
	return make([]byte, d.bytes), nil
}

// TestDamagedSource checks that a damaged record ends a response that is being sent, and is reported to the member.
func TestDamagedSource(t *testing.T) {
	var reported error
	errDataLoss := errors.New("data loss")
	s := New(Config{ReadError: func(err error) error {
		reported = err
		return errDataLoss
	}})
	src := &source{s: s, r: wire.NewRangeReader(wire.ResponseHeader{}, &damaged{left: 100, bytes: 3000}, false, 100)}
	piece := make([]byte, 64<<10)
	var read int
	var err error
	for err == nil {
		var n int
		n, err = src.Read(piece)
		read += n
	}
	if !errors.Is(err, errDataLoss) || read >= src.Size() || read < 99*3000 {
		t.Errorf("got error %v after %d bytes, want %v near the end of the response", err, read, errDataLoss)
	}
	if _, ok := errors.AsType[*revlog.CorruptError](reported); !ok {
		t.Errorf("reported %v to the member, want a CorruptError", reported)
	}
}

func TestNextChunk(t *testing.T) {
	for _, c := range []struct{ keys, size, want int }{
		{10, 100, 20}, {20, 500, 40}, {20, 800, 25}, {20, 1000, 20}, {20, 2000, 10},
		{1, 99999, 1}, {7, 0, 14}, {maxChunkKeys, 1, maxChunkKeys},
	} {
		if got := nextChunk(c.keys, c.size, 1000); got != c.want {
			t.Errorf("%d keys in %d bytes: next %d, want %d", c.keys, c.size, got, c.want)
		}
	}
}
