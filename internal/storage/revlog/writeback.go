package revlog

import "keelson/internal/base/vfs"

// WritebackBytes is how much background work writes at once. It then waits until the
// device has these bytes, so that a sync of the raft log has to wait for one chunk at
// most. The p99 of such a sync, measured with 4000 syncs per second: 0.3 ms alone, 28
// ms with megabytes of dirty pages, 10 ms with chunks of 1 MiB, 4 ms with 256 KiB, and
// 0.8 ms with these at 64 to 128 MB/s. Smaller chunks were no better.
const WritebackBytes = 256 << 10

// writeChunks writes b at off in chunks and waits for the writeback of each. Nothing
// is durable after it, but the sync that follows has little left to write.
func (l *Log) writeChunks(f vfs.File, b []byte, off int64) error {
	for len(b) > 0 {
		n := min(len(b), WritebackBytes)
		if _, err := f.WriteAt(b[:n], off); err != nil {
			return err
		}
		if !l.opts.NoSync {
			if err := vfs.AwaitWriteback(f, off, int64(n)); err != nil {
				return err
			}
		}
		b, off = b[n:], off+int64(n)
	}
	return nil
}
