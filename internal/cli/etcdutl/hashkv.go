package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"path"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// kvHash is the result of `hashkv`. The JSON field names and their order match etcd's.
type kvHash struct {
	Hash            uint32 `json:"hash"`
	HashRevision    int64  `json:"hashRevision"`
	CompactRevision int64  `json:"compactRevision"`
}

func (h kvHash) table() (header, row []string) {
	return []string{"HASH", "HASH REVISION", "COMPACT REVISION"},
		[]string{fmt.Sprint(h.Hash), fmt.Sprint(h.HashRevision), fmt.Sprint(h.CompactRevision)}
}

func (h kvHash) fields() []field {
	return []field{{"Hash", h.Hash}, {"Hash revision", h.HashRevision}, {"Compact revision", h.CompactRevision}}
}

func hashKVCommand(u *utl) *cobra.Command {
	var rev int64
	cmd := &cobra.Command{
		Use:   "hashkv <filename>",
		Short: "Prints the KV history hash of a given file",
		Long: `Prints the hash of the key-value history in a snapshot, an etcd database file or
a data directory.`,
		Args: cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error {
			show, err := u.printer()
			if err != nil {
				return err
			}
			h, err := u.hashKV(ctx, args[0], rev)
			if err != nil {
				return err
			}
			return show(h)
		}),
	}
	cmd.Flags().Int64Var(&rev, "rev", 0, "Maximum revision to hash (default: latest revision)")
	return cmd
}

func (u *utl) hashKV(ctx context.Context, name string, rev int64) (sum kvHash, err error) {
	err = u.readHistory(ctx, name, func(h history) error {
		sum, err = h.hash(rev)
		return err
	})
	return sum, err
}

// readHistory passes the history in a snapshot, an etcd database file or a data directory to the given function.
func (u *utl) readHistory(ctx context.Context, name string, use func(history) error) error {
	info, err := u.FS.Stat(name)
	if err != nil {
		return err
	}
	if p := datadir.Of(name, ""); info.IsDir && p.HasDB(u.FS) {
		name = p.DB()
	} else if info.IsDir {
		if err := u.unlock(ctx, p); err != nil {
			return err
		}
		h, err := u.historyOfDir(p)
		if err != nil {
			return err
		}
		return use(h)
	}
	f, err := etcddb.Read(u.FS, name)
	if err != nil {
		return err
	}
	h, err := historyOf(&f.Content)
	if err == nil {
		err = use(h)
	}
	return errors.Join(err, f.Close())
}

// history gives access to all records of a key space, in revision order.
type history struct {
	records func(yield func(rev base.Revision, tombstone bool, payload []byte) error) error
	// The walk function is like the records function, but is nil for a database file.
	walk func(yield func(r revlog.Record) error) error
	// The revision field is the current revision. The compacted field is the revision of the last requested
	// compaction, or -1 if there was none.
	revision, compacted int64
}

// historyOf returns the history in a database. It scans all records once to find the current revision.
func historyOf(c *etcddb.Content) (history, error) {
	h := history{compacted: c.CompactRev}
	if c.ScheduledRev > c.CompactRev && c.ScheduledRev > 0 {
		h.compacted = c.ScheduledRev
	}
	h.records = func(yield func(base.Revision, bool, []byte) error) error {
		var failed error
		err := c.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
			failed = yield(rev, tombstone, payload)
			return failed == nil
		})
		return errors.Join(err, failed)
	}
	h.revision = max(1, h.compacted)
	return h, h.records(func(rev base.Revision, _ bool, _ []byte) error {
		h.revision = max(h.revision, rev.Main)
		return nil
	})
}

// historyOfDir returns the history of a data directory's newest checkpoint.
func (u *utl) historyOfDir(p datadir.Dirs) (history, error) {
	all, err := u.checkpoints(p.Checkpoints)
	if len(all) == 0 {
		return history{}, errors.Join(fmt.Errorf("%s holds no checkpoint", p.Checkpoints), err)
	}
	ck := all[0]
	manifest, err := revlog.ParseManifest(ck.Log)
	if err != nil {
		return history{}, err
	}
	u.warnBehind(p, ck.Applied)
	h := history{revision: ck.Revision, compacted: max(ck.CompactRev, ck.ScheduledCompact)}
	h.walk = func(yield func(r revlog.Record) error) error {
		return revlog.WalkLive(
			u.FS,
			u.keys,
			path.Join(p.Member, manifest.DirName()),
			manifest,
			func(_ string, _ int64, r revlog.Record) error {
				return yield(r)
			},
		)
	}
	h.records = func(yield func(base.Revision, bool, []byte) error) error {
		return h.walk(func(r revlog.Record) error { return yield(r.Rev, r.Tombstone, r.KV) })
	}
	return h, nil
}

// warnBehind warns if the raft log has committed entries that the checkpoint does not include yet. The member
// applies them at startup.
func (u *utl) warnBehind(p datadir.Dirs, applied base.Index) {
	sum, err := wal.Verify(u.FS, p.WAL, nil)
	if err != nil {
		u.logger().Warn("the raft log cannot be read", zap.Error(err))
		return
	}
	if commit := base.Index(sum.HardState.GetCommit()); commit > applied {
		u.logger().Warn(
			"the newest checkpoint does not include all committed entries; start and stop the member to bring it up to date",
			zap.Uint64("checkpoint-index", uint64(applied)),
			zap.Uint64("commit-index", uint64(commit)),
		)
	}
}

// These messages match etcd's etcdutl, which omits the server's "etcdserver:" prefix.
var (
	errFuture    = errors.New("mvcc: required revision is a future revision")
	errCompacted = errors.New("mvcc: required revision has been compacted")
)

// hash computes the same HashKV as etcd, in two passes over the records. The first pass finds, for each live
// key, the record that a compaction would keep, and the second pass computes the hash. It needs about 40 bytes
// of memory per key.
func (h history) hash(rev int64) (kvHash, error) {
	switch {
	case rev > 0 && rev < h.compacted:
		return kvHash{}, errCompacted
	case rev > h.revision:
		return kvHash{}, errFuture
	case rev == 0:
		rev = h.revision
	}
	kept, err := h.keep(rev)
	if err != nil {
		return kvHash{}, err
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	sum.Write([]byte(etcddb.KeyBucket))
	var key []byte
	n := 0
	err = h.records(func(r base.Revision, tombstone bool, payload []byte) error {
		at := n
		n++
		if r.Main > rev || r.Main <= h.compacted && len(kept) > 0 && !kept.has(at) || r.Main == h.compacted && tombstone {
			return nil
		}
		key = base.AppendRevision(key[:0], r, tombstone)
		sum.Write(key)
		sum.Write(payload)
		return nil
	})
	return kvHash{Hash: sum.Sum32(), HashRevision: rev, CompactRevision: h.compacted}, err
}

// ordinals is a bit set of records, indexed by their position in the history.
type ordinals []uint64

func (o ordinals) has(i int) bool { return i/64 < len(o) && o[i/64]>>(i%64)&1 == 1 }

// keep returns the records that a compaction at rev would keep: for each key that is live at rev, the newest
// record at or before rev. The result may be empty.
func (h history) keep(rev int64) (ordinals, error) {
	keys := newKeySet()
	newest := map[keyHash]uint32{}
	n := 0
	err := h.records(func(r base.Revision, tombstone bool, payload []byte) error {
		at := n
		n++
		if r.Main > rev {
			return nil
		}
		var kv wire.KeyValueView
		if err := kv.UnmarshalWire(payload); err != nil {
			return fmt.Errorf("revision %v: %w", r, err)
		}
		if tombstone {
			delete(newest, keys.hash(kv.Key))
		} else {
			newest[keys.hash(kv.Key)] = uint32(at)
		}
		return nil
	})
	if err != nil || len(newest) == 0 {
		return nil, err
	}
	kept := make(ordinals, n/64+1)
	for _, at := range newest {
		kept[at/64] |= 1 << (at % 64)
	}
	return kept, nil
}
