package adopt

import (
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"path"
	"slices"
	"strings"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

// history is what etcd's raft log and its .snap files say about the cluster.
type history struct {
	fs   vfs.FS
	dirs datadir.Dirs

	log       wal.Summary
	entries   membershipEntries
	hasV2Keys bool
}

// readHistory reads the raft log, and calls visit for each entry.
func readHistory(fsys vfs.FS, d datadir.Dirs, visit func(*raftpb.Entry)) (h *history, err error) {
	h = &history{fs: fsys, dirs: d}
	h.log, err = wal.Verify(fsys, d.WAL, func(r wal.Record) error {
		if r.Entry == nil {
			return nil
		}
		visit(r.Entry)
		class := state.Classify(r.Entry)
		h.hasV2Keys = h.hasV2Keys || class == state.V2WriteEntry
		h.entries.add(r.Entry, class)
		return nil
	})
	return h, err
}

// origin is a point from which the raft log can be replayed: a snapshot, or the start of the log.
type origin struct {
	index   base.Index
	conf    *raftpb.ConfState
	members *membership.Store
}

// originAt returns the newest origin at or before an index. Like etcd, it falls back to an older
// snapshot if a .snap file is missing or damaged. ok is false if there is none.
func (h *history) originAt(index base.Index) (o origin, ok bool) {
	for _, s := range slices.Backward(h.log.Snapshots) {
		if s.Index == 0 || s.Index > index || s.Index+1 < h.log.FirstIndex {
			continue
		}
		snapshot, err := readSnapFile(h.fs, h.dirs, s)
		if err != nil {
			continue
		}
		o = origin{index: s.Index, conf: snapshot.GetMetadata().GetConfState(), members: membership.NewStore(math.MaxInt)}
		hasKeys, err := transfer.ReadV2Store(snapshot.GetData(), o.members)
		if err != nil {
			continue
		}
		h.hasV2Keys = h.hasV2Keys || hasKeys
		return o, true
	}
	return origin{members: membership.NewStore(math.MaxInt)}, h.log.FirstIndex <= 1
}

// checkVersion returns an error if the cluster was last known to have members running etcd 3.4 or older.
// The database is not a reliable source for this, because etcd 3.4 does not store every applied entry there,
// and a restored database has the version of the cluster that it came from.
func (h *history) checkVersion() error {
	o, _ := h.originAt(math.MaxUint64)
	for _, e := range h.entries {
		if e.GetType() == raftpb.EntryNormal && base.Index(e.GetIndex()) > o.index {
			_ = state.ApplyMembership(o.members, e) // attributes of unknown members do not matter here
		}
	}
	if v := o.members.Version(); membership.TooOld(v) {
		return fmt.Errorf("the cluster version is %s, and Keelson needs 3.5 or later: "+
			"upgrade every member to etcd 3.5, and wait until /version shows the cluster version 3.5.0; "+
			"or restore a snapshot with `etcdutl snapshot restore`", v)
	}
	return nil
}

const (
	snapSuffix = ".snap"
	// maxSnapBytes is the maximum size of a .snap file, which is a few kilobytes unless it has v2 keys. A
	// larger file is treated as damaged.
	maxSnapBytes = 2 << 30
)

// readSnapFile reads the file of a snapshot record. It is a protobuf message with a CRC-32C in
// field 1 and an encoded raft snapshot in field 2.
func readSnapFile(fsys vfs.FS, d datadir.Dirs, s wal.Snapshot) (*raftpb.Snapshot, error) {
	name := fmt.Sprintf("%016x-%016x%s", uint64(s.Term), uint64(s.Index), snapSuffix)
	b, err := vfs.ReadFile(fsys, path.Join(d.Checkpoints, name), maxSnapBytes)
	if err != nil {
		return nil, err
	}
	var sum uint64
	var data []byte
	err = wire.EachField(b, func(num int, v uint64, content []byte) {
		switch num {
		case 1:
			sum = v
		case 2:
			data = content
		}
	})
	if err != nil || sum != uint64(crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli))) {
		return nil, errors.New("checksum mismatch")
	}
	snapshot := new(raftpb.Snapshot)
	return snapshot, proto.Unmarshal(data, snapshot)
}

// LostDB reports whether d is an etcd data directory that has snapshots but has lost its database. If
// so, it returns an error unless the raft log holds the whole history, so that replaying it from
// the first entry rebuilds the data.
func LostDB(fsys vfs.FS, d datadir.Dirs) (bool, error) {
	names, _ := fsys.List(d.Checkpoints) // a new member has no directory yet
	hasSnapFiles := slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, snapSuffix) })
	if !hasSnapFiles || d.HasDB(fsys) || d.HasCheckpoint(fsys) || !wal.Exist(fsys, d.WAL) {
		return false, nil
	}
	h, err := readHistory(fsys, d, func(*raftpb.Entry) {})
	if err != nil {
		return true, err
	}
	// A restore writes the first members as entries of term 1, followed by a snapshot. The log then
	// looks complete, but the restored keys were only in the database.
	restored := slices.ContainsFunc(h.log.Snapshots, func(s wal.Snapshot) bool { return s.Index > 0 && s.Term == 1 })
	if restored || h.log.FirstIndex > 1 {
		return true, fmt.Errorf("etcd's database %s is missing, and the raft log does not have all of its data: "+
			"put the file back; if it is gone, remove this member from the cluster and add it again with an empty "+
			"data directory, or restore a snapshot if it is the only member", d.DB())
	}
	return true, h.checkVersion()
}
