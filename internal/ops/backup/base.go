package backup

import (
	"bufio"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"path"
	"time"

	"keelson/internal/base"
	"keelson/internal/storage/etcddb"
)

// BaseInfo describes the state captured in a base (a full backup).
type BaseInfo struct {
	Member   base.MemberID
	Revision int64
	// CompactRevision is the revision of the last compaction, negative if there was none. HashKV
	// depends on it.
	CompactRevision int64
	Time            time.Time // when the state was captured
}

// Manifest describes a complete base. It has no secrets.
type Manifest struct {
	Version         int       `json:"version"`
	Cluster         string    `json:"cluster"` // in hexadecimal, like Member
	Member          string    `json:"member"`
	Revision        int64     `json:"revision"`
	CompactRevision int64     `json:"compact_revision"`
	Time            time.Time `json:"time"`
	HashKV          uint32    `json:"hash_kv"`      // hash of the written file at Revision
	Bytes           int64     `json:"bytes"`        // size of the database file, including its digest
	StoredBytes     int64     `json:"stored_bytes"` // size of the stored object
	SHA256          string    `json:"sha256"`       // checksum of the stored object, in hexadecimal
	// Verified lists the checks that passed: "upload", "content", and "members" if the other members have
	// the same HashKV.
	Verified []string `json:"verified"`

	// Base is the name of the directory in the repository.
	Base string `json:"-"`
}

// WriteBase stores a base. The write function must write etcd's database file without a digest, as
// etcddb.Plan and transfer.WriteDB do. The HashKV in the returned manifest is computed from the written file.
// The caller should compare it with the HashKV of this member and of other members, then call WriteManifest.
//
// If the repository has later revisions that are more than a few minutes old, the cluster must have been
// restored from an older state. The base then starts a new history, and log files from the previous
// history are not applied to it.
func (r *Repository) WriteBase(ctx context.Context, info BaseInfo, write func(w io.Writer) error) (Manifest, error) {
	m, err := r.writeBase(ctx, info, write)
	if err != nil {
		return Manifest{}, fmt.Errorf("back up the state at revision %d: %w", info.Revision, err)
	}
	return m, nil
}

func (r *Repository) writeBase(ctx context.Context, info BaseInfo, write func(w io.Writer) error) (Manifest, error) {
	c, err := ReadCatalog(ctx, r.Store)
	if err != nil {
		return Manifest{}, err
	}
	m := Manifest{
		Version: formatVersion, Cluster: r.Cluster.String(), Member: info.Member.String(),
		Revision: info.Revision, CompactRevision: info.CompactRevision, Time: info.Time.UTC().Truncate(time.Millisecond),
		Base: baseName(info.Time, info.Revision, c.historyOf(info.Revision, info.Time)),
	}
	name := path.Join(m.Base, databaseName+r.Recipients.suffix())
	hash := etcddb.NewKVHasher(info.CompactRevision)
	last := int64(0)
	s, err := r.Recipients.seal(ctx, r.Store, name, func(out io.Writer) error {
		sum := sha256.New()
		tap := &etcddb.RecordTap{Yield: func(rev base.Revision, tombstone bool, payload []byte) {
			last = rev.Main
			hash.Add(rev, tombstone, payload)
		}}
		counted := &countingWriter{w: io.MultiWriter(out, sum, tap)}
		buffered := bufio.NewWriterSize(counted, recordsPartBytes)
		if err := write(buffered); err != nil {
			return err
		}
		if err := buffered.Flush(); err != nil {
			return err
		}
		m.Bytes = counted.n + etcddb.DigestBytes
		_, err := out.Write(sum.Sum(nil))
		return err
	})
	if err == nil && last > info.Revision {
		err = fmt.Errorf("the written file has revision %d", last)
	}
	if err != nil {
		return m, err
	}
	m.HashKV, m.StoredBytes, m.SHA256 = hash.Sum(), s.bytes, s.sha256
	all, err := r.Store.List(ctx, name)
	if err == nil && (len(all) != 1 || all[0].Bytes != s.bytes) {
		err = fmt.Errorf("%d bytes of %s were sent, the store lists %v", s.bytes, name, all)
	}
	return m, err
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

// WriteManifest completes the base, which does not count as a backup until then. Pass "members" in
// verified if other members have the same HashKV.
func (r *Repository) WriteManifest(ctx context.Context, m Manifest, verified ...string) error {
	m.Verified = append([]string{"upload", "content"}, verified...)
	return putJSON(ctx, r.Store, path.Join(m.Base, manifestName), m)
}

// ReadManifest reads the manifest of a base.
func ReadManifest(ctx context.Context, s Store, b Base) (Manifest, error) {
	m := Manifest{Base: b.Name}
	return m, readJSON(ctx, s, path.Join(b.Name, manifestName), &m)
}
