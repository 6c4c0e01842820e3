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

// exportChunk is how many bytes of the file one message holds. etcd uses 32 KiB, but with its framing such a
// message would need the next buffer size, a megabyte, and clearing those buffers would take a third of the
// total time.
const exportChunk = 28 << 10

// For pacing, this many exported bytes count as one byte sent to a member. Bytes sent to a member weigh more
// because that member must also write them to its disk, which is often the same device as ours.
const (
	// backupWeight is for automatic backups, which are not urgent. It allows at least 64 MiB/s.
	backupWeight = 4
	// clientWeight is for a client that is waiting for its snapshot. It allows at least 384 MiB/s; etcd does not
	// pace snapshots, and sends about 300 MB/s on two cores.
	clientWeight = 24
)

// Export streams the state to a client as an etcd database file, followed by its SHA-256. Writes continue in
// the meantime, and the state's files stay on disk until Export returns. It returns any error from the send
// function or from ctx, and a *revlog.CorruptError if storage is damaged.
//
// Computing the file's layout requires a pass over all records before the client receives a byte, so only one
// layout is computed at a time and other calls wait their turn. No call ever waits for another call's client.
func (m *Manager) Export(ctx context.Context, send func(*pb.SnapshotResponse) error) error {
	start := m.cfg.Clock.Now()
	select {
	case m.layouts <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	planned := sync.OnceFunc(func() { <-m.layouts })
	defer planned()
	st, release, err := m.cfg.Member.Capture(ctx)
	if err != nil {
		return err
	}
	defer release()
	version := m.cfg.Member.StorageVersion()
	fields := []zap.Field{zap.String("storage-version", version)}
	out := &chunks{send: send, version: version, digest: sha256.New(), buf: make([]byte, 0, exportChunk)}
	o := transfer.DBOptions{StorageVersion: version, Planned: func(bytes int64) {
		planned()
		out.left = bytes
		fields = append(fields, zap.Int64("total-bytes", bytes), zap.String("size", humanize.Bytes(uint64(bytes))))
		m.cfg.Logger.Info("sending database snapshot to client", fields...)
	}}
	if err := m.writePaced(ctx, out, o, st, clientWeight); err != nil {
		return err
	}
	if err := out.finish(); err != nil {
		return err
	}
	took := m.cfg.Clock.Now().Sub(start)
	m.cfg.Metrics.SnapshotTook(took)
	m.cfg.Logger.Info("successfully sent database snapshot to client", append(fields, zap.Duration("took", took))...)
	return nil
}

// WriteDB writes a captured state as an etcd database file, paced to protect this member's write latency.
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

// chunks splits a file into messages.
type chunks struct {
	send    func(*pb.SnapshotResponse) error
	version string
	digest  hash.Hash
	left    int64 // bytes of the file not yet sent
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

// flush sends the buffer. The send function has encoded the message by the time it returns, so the buffer can be
// reused.
func (c *chunks) flush() error {
	c.left -= int64(len(c.buf))
	err := c.send(&pb.SnapshotResponse{RemainingBytes: uint64(c.left), Blob: c.buf, Version: c.version})
	c.buf = c.buf[:0]
	return err
}

// finish sends the remaining bytes, followed by the digest.
func (c *chunks) finish() error {
	if len(c.buf) > 0 {
		if err := c.flush(); err != nil {
			return err
		}
	}
	return c.send(&pb.SnapshotResponse{Blob: c.digest.Sum(nil), Version: c.version})
}
