package etcddb

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
)

// TestAhead checks that reads in and out of order return the same as the file itself, including
// errors, with fewer calls.
func TestAhead(t *testing.T) {
	data := make([]byte, 3*aheadBytes+100)
	for i := range data {
		data[i] = byte(i * 7 >> 3)
	}
	file := &countedReader{r: bytes.NewReader(data)}
	a := &aheadReader{f: file}
	rng := rand.New(rand.NewPCG(1, 1))
	off := int64(0)
	for i := range 5000 {
		b := make([]byte, 1+rng.IntN(9000))
		switch rng.IntN(10) {
		case 0:
			off = rng.Int64N(int64(len(data)))
		case 1:
			b = make([]byte, aheadBytes+rng.IntN(10))
		}
		n, err := a.ReadAt(b, off)
		want := min(int64(len(b)), int64(len(data))-off)
		if int64(n) != want || (err != nil) != (n < len(b)) || err != nil && !errors.Is(err, io.EOF) {
			t.Fatalf("read %d: ReadAt of %d bytes at %d = %d, %v; want %d, and EOF only if short",
				i, len(b), off, n, err, want)
		}
		if !bytes.Equal(b[:n], data[off:off+int64(n)]) {
			t.Fatalf("read %d: ReadAt of %d bytes at %d returned the wrong data", i, len(b), off)
		}
		off += int64(n)
		if off == int64(len(data)) {
			off = 0
		}
	}
	file.calls = 0
	a = &aheadReader{f: file}
	for off := int64(0); off+4096 <= int64(len(data)); off += 4096 {
		if _, err := a.ReadAt(make([]byte, 4096), off); err != nil {
			t.Fatal(err)
		}
	}
	if file.calls > 5 {
		t.Errorf("got %d reads of the file for %d bytes, want at most 5", file.calls, len(data))
	}
	broken := errors.New("broken")
	a = &aheadReader{f: &countedReader{err: broken}}
	for range 2 {
		if _, err := a.ReadAt(make([]byte, 10), a.end); !errors.Is(err, broken) {
			t.Errorf("ReadAt error = %v, want the injected error", err)
		}
	}
}

type countedReader struct {
	r     io.ReaderAt
	calls int
	err   error
}

func (c *countedReader) ReadAt(b []byte, off int64) (int, error) {
	c.calls++
	if c.err != nil {
		return 0, c.err
	}
	return c.r.ReadAt(b, off)
}
