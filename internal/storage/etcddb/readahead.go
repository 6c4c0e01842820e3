package etcddb

import "io"

// aheadBytes is the size of each read when pages are read in order, as they usually are. A single
// system call then reads about 60 pages.
const aheadBytes = 256 << 10

// aheadReader reads ahead. Only one goroutine may use it.
type aheadReader struct {
	f   io.ReaderAt
	buf []byte // data from the last read of f
	off int64  // file offset of buf[0]
	end int64  // end offset of the last request
}

func (a *aheadReader) ReadAt(b []byte, off int64) (int, error) {
	follows := off == a.end
	a.end = off + int64(len(b))
	if off >= a.off && a.end <= a.off+int64(len(a.buf)) {
		return copy(b, a.buf[off-a.off:]), nil
	}
	if !follows || len(b) >= aheadBytes {
		return a.f.ReadAt(b, off)
	}
	if a.buf == nil {
		a.buf = make([]byte, aheadBytes)
	}
	a.buf, a.off = a.buf[:aheadBytes], off
	n, err := a.f.ReadAt(a.buf, off)
	a.buf = a.buf[:n]
	if n < len(b) {
		return copy(b, a.buf), err
	}
	return copy(b, a.buf), nil
}
