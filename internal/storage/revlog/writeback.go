package revlog

import "keelson/internal/base/vfs"

// WritebackBytes is the chunk size for background writes. The writer waits until each chunk has reached
// the device, so that a sync of the raft log has to wait for at most one chunk. At 4000 syncs per second,
// the measured p99 latency of such a sync was 0.3 ms with no background writes, 28 ms with megabytes of
// dirty pages, 10 ms with 1 MiB chunks, 4 ms with 256 KiB chunks, and 0.8 ms with 256 KiB chunks written
// at 64 to 128 MB/s. Smaller chunks were no better.
const WritebackBytes = 256 << 10

// writeChunks writes b at the given offset in chunks, and waits for the writeback of each chunk. This
// makes nothing durable, but the sync that follows has little left to write.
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
