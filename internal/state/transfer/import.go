package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"path"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
)

// Edit describes changes to make to a database while importing it. The zero value changes nothing.
type Edit struct {
	// Applied and Term replace the position in the raft log. Zero keeps the file's value.
	Applied base.Index
	Term    base.Term
	// Members, if not nil, replace the membership; the list of removed members is cleared.
	Members []membership.Member
	// Conf, if not nil, is raft's configuration. The members are adjusted to it.
	Conf *pb.ConfState
	// Bump, if positive, is added to the revision, and all existing revisions are marked as
	// compacted. Like etcdutl this adds a record without a key at the new revision, and
	// schedules a compaction there.
	Bump int64
}

// Import converts a database to a member's state in o.StateDir. It uses the default revision log directory,
// which must not exist yet. When Import returns, everything is durable except the checkpoint, which has not
// been written. Memory use is bounded by the size of the small stores. If the progress function is not nil,
// it is called with the size of each record in bytes.
func Import(ctx context.Context, o Options, c *etcddb.Content, e Edit, progress func(bytes int)) (*Incoming, error) {
	in, err := importContent(ctx, o, c, e, progress)
	if err != nil {
		return nil, fmt.Errorf("import database: %w", err)
	}
	return in, nil
}

func importContent(ctx context.Context, o Options, c *etcddb.Content, e Edit, progress func(int)) (*Incoming, error) {
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	c, err := e.apply(*c, progress)
	if err != nil {
		return nil, err
	}
	var digest *originDigest
	if e.Members != nil {
		digest = digestRecords(c)
	}
	b := &builder{o: o, ctx: ctx}
	if err := b.beginDefault(); err != nil {
		return nil, errors.Join(err, b.abandon())
	}
	ck, err := b.importAll(c, e.Conf, e.Bump)
	if err == nil {
		err = b.finish(ck)
	}
	if err != nil {
		return nil, errors.Join(err, b.abandon())
	}
	in := &Incoming{Checkpoint: ck, Dir: b.dir, Manifest: b.manifest, Log: b.log, fs: o.FS, files: o.files()}
	if digest != nil {
		in.Digest = digest.finish(ck)
	}
	return in, nil
}

// apply returns the content with the edit applied.
func (e Edit) apply(c etcddb.Content, progress func(int)) (*etcddb.Content, error) {
	if e.Applied > 0 {
		c.Applied = e.Applied
	}
	if e.Term > 0 {
		c.AppliedTerm = e.Term
	}
	if e.Members != nil {
		c.Members, c.Removed = nil, nil
		for _, m := range e.Members {
			b, err := json.Marshal(m)
			if err != nil {
				return nil, err
			}
			c.Members = append(c.Members, etcddb.Member{ID: m.ID, JSON: b})
		}
	}
	if records := c.Records; progress != nil {
		c.Records = func(yield func(base.Revision, bool, []byte) bool) error {
			return records(func(rev base.Revision, tombstone bool, payload []byte) bool {
				progress(len(payload) + recordOverhead)
				return yield(rev, tombstone, payload)
			})
		}
	}
	return &c, nil
}

// recordOverhead is the size of a record in a database without its payload.
const recordOverhead = 16 + base.RevisionBytes

// importAll fills the log and returns its checkpoint.
func (b *builder) importAll(c *etcddb.Content, conf *pb.ConfState, bump int64) (*checkpoint.Checkpoint, error) {
	if c.Applied == 0 || c.AppliedTerm == 0 || len(c.Members) == 0 {
		return nil, fmt.Errorf("it is at entry %d of term %d and has %d members, which is not a valid member state",
			c.Applied, c.AppliedTerm, len(c.Members))
	}
	ck := positionOf(c)
	var err error
	if ck.Sections, err = b.importSections(c, conf); err != nil {
		return nil, err
	}
	s, err := readSections(ck)
	if err != nil {
		return nil, err
	}
	if ck.ConfState, err = proto.Marshal(s.members.ConfState()); err != nil {
		return nil, err
	}
	if err := b.importRecords(c); err != nil {
		return nil, err
	}
	if bump > 0 {
		if bump > math.MaxInt64-b.last.Main {
			return nil, fmt.Errorf("revision %d cannot be raised by %d", b.last.Main, bump)
		}
		mark := base.Revision{Main: b.last.Main + bump}
		if err := b.importRecord(mark, false, nil); err != nil {
			return nil, err
		}
		ck.ScheduledCompact = mark.Main
	}
	ck.Revision = max(1, b.last.Main, ck.CompactRev, ck.ScheduledCompact)
	return ck, checkPosition(ck)
}

// positionOf returns a checkpoint with the position of the database.
func positionOf(c *etcddb.Content) *checkpoint.Checkpoint {
	ck := &checkpoint.Checkpoint{
		Applied: c.Applied, AppliedTerm: c.AppliedTerm,
		CompactRev: c.CompactRev, ScheduledCompact: max(c.CompactRev, c.ScheduledRev),
	}
	if c.CompactRev < 0 && c.ScheduledRev == 0 {
		ck.ScheduledCompact = mvcc.NeverCompacted
	}
	return ck
}

// beginDefault is like the begin method, but uses the default directory.
func (b *builder) beginDefault() (err error) {
	dir := path.Join(b.o.StateDir, revlog.DefaultDirName)
	if err := b.o.FS.MkdirAll(dir); err != nil {
		return err
	}
	b.dir = dir
	b.log, err = revlog.Create(b.o.logOptions(dir))
	return err
}
