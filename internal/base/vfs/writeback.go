package vfs

// writebacker can start the writeback of dirty pages, and wait for it.
type writebacker interface {
	StartWriteback(off, n int64) error
	AwaitWriteback(off, n int64) error
}

// StartWriteback starts writing [off, off+n) of f to disk and returns at once. Nothing is
// durable after it, but a later Sync has less to write and delays syncs of other files less. It
// does nothing on platforms without support, and ignores errors: the Sync reports them.
func StartWriteback(f File, off, n int64) {
	if w, ok := f.(writebacker); ok {
		_ = w.StartWriteback(off, n) // Sync reports the error
	}
}

// AwaitWriteback writes [off, off+n) of f to disk and returns when the disk has it. It is not
// durable after it: the disk may still cache it. It delays other files less than a sync,
// because no cache is flushed and no journal is written. A caller that writes much and calls it
// regularly is slowed down to the speed of the disk. Treat an error like one of Sync, which may
// not report it again. It does nothing on platforms without support.
func AwaitWriteback(f File, off, n int64) error {
	if w, ok := f.(writebacker); ok && n > 0 {
		return w.AwaitWriteback(off, n)
	}
	return nil
}
