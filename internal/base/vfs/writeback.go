package vfs

// writebacker can start the writeback of dirty pages, and wait for it.
type writebacker interface {
	StartWriteback(off, n int64) error
	AwaitWriteback(off, n int64) error
}

// StartWriteback starts writing [off, off+n) of f to disk and returns immediately. It makes nothing
// durable, but a later Sync has less to write and so interferes less with syncs of other files. It does
// nothing on unsupported platforms. It ignores errors, because the later Sync reports them.
func StartWriteback(f File, off, n int64) {
	if w, ok := f.(writebacker); ok {
		_ = w.StartWriteback(off, n) // Sync reports the error
	}
}

// AwaitWriteback writes [off, off+n) of f to disk and waits until the disk has received the data. The
// data is not yet durable, because it may still be in the disk's cache. Writeback delays other files less
// than a sync does, because it neither flushes that cache nor writes the journal. Calling it regularly
// throttles a heavy writer to the speed of the disk. Treat an error like a failed Sync, because Sync may
// not report it again. AwaitWriteback does nothing on platforms without support.
func AwaitWriteback(f File, off, n int64) error {
	if w, ok := f.(writebacker); ok && n > 0 {
		return w.AwaitWriteback(off, n)
	}
	return nil
}
