package backup

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"keelson/internal/storage/etcddb"
)

// Manifest describes a base. It is stored twice: before the upload with Complete unset, so that the remains of an
// interrupted upload can be authenticated and deleted, and again once the base has been verified.
type Manifest struct {
	Complete bool     `json:"complete"`
	Position Position `json:"position"`
	Member   string   `json:"member"` // the ID of the member that took the base
	Taken    Millis   `json:"taken"`  // later than Position.Time if the cluster was idle
	// Age is how long the generation had been backed up when the base was taken. Unlike a difference between two
	// times, it is robust against a wrong clock; see Retention.Interval.
	Age time.Duration `json:"age_ns"`

	// HashKV is etcd's hash at the position. It is not stored, because it would let a reader confirm a guess at a value.
	HashKV uint32 `json:"-"`
	// EqualMembers of the cluster's Members had the same HashKV, counting the member that took the base.
	EqualMembers int `json:"equal_members"`
	Members      int `json:"members"`

	Bytes       int64  `json:"bytes"`        // the size of the snapshot file
	StoredBytes int64  `json:"stored_bytes"` // the size of the object, which is compressed and possibly encrypted
	SHA256      string `json:"sha256"`       // the hash of the object, in hexadecimal
}

// Base is a full backup.
type Base struct {
	Manifest
	Name string // of the base's directory

	snapshot Object
}

// snapshotOf returns the name of the snapshot in the directory of a base.
func snapshotOf(dir string, encrypted bool) string {
	if encrypted {
		return path.Join(dir, snapshotName+ageSuffix)
	}
	return path.Join(dir, snapshotName)
}

// BaseInfo describes the state that WriteBase stores. The fields have the same meaning as in Manifest.
type BaseInfo struct {
	Position              Position
	Taken                 time.Time
	HashKV                uint32 // computed from the store; the written file must have the same hash
	EqualMembers, Members int
}

// WriteBase stores a base, reads it back, and only then marks it as complete. The write function must write etcd's
// database file without a digest, as transfer.WriteDB does.
//
// If log files are being written, the position must be the end of a log file that has already been stored, unless
// the log is to restart at this base. Otherwise no later log file would link to the base.
func (w *Writer) WriteBase(ctx context.Context, info BaseInfo, write func(io.Writer) error) (*Base, error) {
	b, err := w.writeBase(ctx, info, write)
	if err != nil {
		return nil, fmt.Errorf("back up the state at revision %d: %w", info.Position.Revision, err)
	}
	return b, nil
}

func (w *Writer) writeBase(ctx context.Context, info BaseInfo, write func(io.Writer) error) (*Base, error) {
	g, err := w.read(ctx)
	if err != nil {
		return nil, err
	}
	b := &Base{Manifest: Manifest{
		Position: info.Position, Member: w.member.String(), Taken: MillisOf(info.Taken),
		HashKV: info.HashKV, EqualMembers: info.EqualMembers, Members: info.Members,
	}}
	if last := g.NewestBase(); last != nil {
		elapsed := b.Taken.Time().Sub(last.Taken.Time())
		b.Age = last.Age + min(max(elapsed, 1), w.retention.Interval)
	}
	b.Name = baseName(w.id, b.Manifest)
	for slices.ContainsFunc(g.Bases, func(other *Base) bool { return other.Name == b.Name }) {
		b.Taken++
		b.Name = baseName(w.id, b.Manifest)
	}
	// This member takes one base at a time, so its earlier attempts have failed. Removing their remains now keeps
	// repeated failures from filling the store. If the store does not allow that, Expire reports it.
	for _, failed := range g.incomplete {
		if failed.Member == b.Member {
			_ = w.deleteBase(ctx, failed)
		}
	}

	manifest := path.Join(b.Name, manifestName)
	if err := w.repo.putHeader(ctx, manifest, b.Manifest); err != nil {
		return nil, err
	}
	if err := w.uploadSnapshot(ctx, b, write); err != nil {
		return nil, err
	}
	if err := w.repo.readSnapshot(ctx, b, nil); err != nil {
		return nil, err
	}
	b.Complete = true
	if err := w.repo.putHeader(ctx, manifest, b.Manifest); err != nil {
		return nil, err
	}
	w.advance(b.Position, manifest)
	// The base exists whether or not this heartbeat is stored, and the next heartbeat will list it.
	_ = w.updateHeartbeat(ctx, func(h *Heartbeat) { h.addBase(b) })
	return b, nil
}

// uploadSnapshot stores the snapshot of a base, and fills in the sizes and the hash in its manifest.
func (w *Writer) uploadSnapshot(ctx context.Context, b *Base, write func(io.Writer) error) error {
	stored := sha256.New()
	name := snapshotOf(b.Name, w.repo.key != nil)
	size, err := w.repo.upload(ctx, name, func(out io.Writer) error {
		return w.repo.key.encode(io.MultiWriter(out, stored), func(out io.Writer) error {
			sum, hash := sha256.New(), etcddb.NewKVHasher(b.Position.CompactRevision)
			counted := &countingWriter{w: io.MultiWriter(out, sum, &etcddb.RecordTap{Yield: hash.Add})}
			buffered := bufio.NewWriterSize(counted, bufferBytes)
			if err := write(buffered); err != nil {
				return err
			}
			if err := buffered.Flush(); err != nil {
				return err
			}
			if got := hash.Sum(); got != b.HashKV {
				return fmt.Errorf("the written file has HashKV %d, but the store has %d", got, b.HashKV)
			}
			b.Bytes = counted.n + etcddb.DigestBytes
			_, err := out.Write(sum.Sum(nil))
			return err
		})
	})
	b.snapshot = Object{name, size}
	b.StoredBytes, b.SHA256 = size, hex.EncodeToString(stored.Sum(nil))
	return err
}

type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.n += int64(n)
	return n, err
}

// readSnapshot reads the snapshot of a base and compares its hash with the manifest. Unless out is nil, it also
// writes at most b.Bytes of plaintext to out, which the caller must not use if there is an error.
func (r *Repository) readSnapshot(ctx context.Context, b *Base, out io.Writer) error {
	err := r.fetch(ctx, b.snapshot.Name, func(in io.Reader) error {
		sum := sha256.New()
		in = io.TeeReader(io.LimitReader(in, b.StoredBytes+1), sum)
		if out != nil {
			err := r.key.decode(in, func(plaintext io.Reader) error {
				_, err := io.CopyN(out, plaintext, b.Bytes)
				return truncatedAtEOF(err)
			})
			if err != nil {
				return err
			}
		}
		if _, err := io.Copy(io.Discard, in); err != nil {
			return err
		}
		if hex.EncodeToString(sum.Sum(nil)) != b.SHA256 {
			return errors.New("its hash differs from the hash in its manifest")
		}
		return nil
	})
	return r.noteDamage(b.snapshot, err)
}

// deleteBase deletes a base. The manifest goes last, because the other files cannot be authenticated without it.
func (w *Writer) deleteBase(ctx context.Context, b *Base) error {
	for _, name := range []string{b.snapshot.Name, b.snapshot.Name + unfinished, path.Join(b.Name, manifestName)} {
		if err := w.repo.store.Delete(ctx, name); err != nil {
			return err
		}
	}
	return nil
}
