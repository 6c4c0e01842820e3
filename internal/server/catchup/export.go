package catchup

import (
	"context"
	"crypto/sha256"
	"hash"
	"io"
	"sync"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"keelson/internal/state/transfer"
)

// exportChunk is how much of the file a message holds. etcd has 32 KiB; with the few bytes
// around them they would go into buffers of the next size, a megabyte, and clearing those
// took a third of all the time.
const exportChunk = 28 << 10

// So many bytes count for the pace as one byte to a member. That member's disk, often the one that
// is written to here, has to take its bytes as well.
const (
	// backupWeight is for automatic backups, which are in no hurry: at least 64 MiB/s.
	backupWeight = 4
	// clientWeight is for a client, which waits for its snapshot: at least 384 MiB/s. etcd has no
	// pace, and sends some 300 MB/s on two processors.
	clientWeight = 24
)

// Export sends the state to a client as an etcd database file, followed by its SHA-256.
// Writes go on meanwhile. The files of the state stay on disk until Export returns. Its errors
// are those of send, of ctx, and *revlog.CorruptError for damaged storage.
//
// The layout of the file needs all records before the client has taken a byte. So one is computed at
// a time, and other calls wait for that. None waits for the client of another.
func (m *Manager) Export(ctx context.Context, send func(*pb.SnapshotResponse) error) error {
	start := m.Clock.Now()
	select {
	case m.layouts <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	planned := sync.OnceFunc(func() { <-m.layouts })
	defer planned()
	st, release, err := m.Member.Capture(ctx)
	if err != nil {
		return err
	}
	defer release()
	version := m.Member.StorageVersion()
	fields := []zap.Field{zap.String("storage-version", version)}
	out := &chunks{send: send, version: version, digest: sha256.New(), buf: make([]byte, 0, exportChunk)}
	o := transfer.DBOptions{StorageVersion: version, Planned: func(bytes int64) {
		planned()
		out.left = bytes
		fields = append(fields, zap.Int64("total-bytes", bytes), zap.String("size", humanize.Bytes(uint64(bytes))))
		m.Logger.Info("sending database snapshot to client", fields...)
	}}
	if err := m.writePaced(ctx, out, o, st, clientWeight); err != nil {
		return err
	}
	if err := out.finish(); err != nil {
		return err
	}
	took := m.Clock.Now().Sub(start)
	m.Metrics.SnapshotTook(took)
	m.Logger.Info("successfully sent database snapshot to client", append(fields, zap.Duration("took", took))...)
	return nil
}

// WriteDB writes a captured state as etcd's database file, at a pace that spares the writes of this
// member.
func (m *Manager) WriteDB(ctx context.Context, w io.Writer, o transfer.DBOptions, st *transfer.State) error {
	return m.writePaced(ctx, w, o, st, backupWeight)
}

func (m *Manager) writePaced(
	ctx context.Context,
	w io.Writer,
	o transfer.DBOptions,
	st *transfer.State,
	weight int,
) error {
	defer m.startPacing()()
	return transfer.WriteDB(ctx, w, o, st, func(bytes int) { m.awaitPace(bytes / weight) })
}

// chunks cuts a file into messages.
type chunks struct {
	send    func(*pb.SnapshotResponse) error
	version string
	digest  hash.Hash
	left    int64 // of the file
	buf     []byte
}

func (c *chunks) Write(b []byte) (int, error) {
	c.digest.Write(b)
	for rest := b; len(rest) > 0; {
		n := min(len(rest), exportChunk-len(c.buf))
		c.buf = append(c.buf, rest[:n]...)
		rest = rest[n:]
		if len(c.buf) == exportChunk {
			if err := c.flush(); err != nil {
				return 0, err
			}
		}
	}
	return len(b), nil
}

// flush sends the buffer. The message is encoded when send returns, so the buffer can be
// used again.
func (c *chunks) flush() error {
	c.left -= int64(len(c.buf))
	err := c.send(&pb.SnapshotResponse{RemainingBytes: uint64(c.left), Blob: c.buf, Version: c.version})
	c.buf = c.buf[:0]
	return err
}

// finish sends the rest and the digest.
func (c *chunks) finish() error {
	if len(c.buf) > 0 {
		if err := c.flush(); err != nil {
			return err
		}
	}
	return c.send(&pb.SnapshotResponse{Blob: c.digest.Sum(nil), Version: c.version})
}
