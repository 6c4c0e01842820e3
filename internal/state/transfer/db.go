package transfer

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/state/alarm"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
)

// tempDBName names a temporary file in the log's directory, so the file is deleted along with that directory.
const tempDBName = "received.db"

// receiveDB receives the database file of an etcd member. The file is saved to disk first, because
// its pages cannot be read sequentially.
func receiveDB(b *builder, m *pb.Message, body io.Reader) (ck *checkpoint.Checkpoint, err error) {
	name := path.Join(b.dir, tempDBName)
	defer func() {
		if rerr := b.o.FS.Remove(name); rerr != nil && !errors.Is(rerr, fs.ErrNotExist) {
			err = errors.Join(err, rerr)
		}
	}()
	if err := b.save(name, body); err != nil {
		return nil, err
	}
	f, err := etcddb.Read(b.o.files(), name)
	if err != nil {
		return nil, err
	}
	ck, err = importDB(b, m, f)
	return ck, errors.Join(err, f.Close())
}

// save writes the body to a file. It is not synced, because it is not needed after a restart.
func (b *builder) save(name string, body io.Reader) error {
	f, err := b.o.files().Create(name)
	if err != nil {
		return err
	}
	buf := make([]byte, maxPayload)
	off, checked := int64(0), int64(-checkEvery)
	for err == nil {
		if off-checked >= checkEvery {
			checked = off
			if err = b.checkLimits(off); err != nil {
				break
			}
		}
		var n int
		n, err = io.ReadFull(body, buf)
		if n > 0 {
			if _, werr := f.WriteAt(buf[:n], off); werr != nil {
				err = werr
				break
			}
			vfs.StartWriteback(f, off, int64(n))
			off += int64(n)
		}
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return errors.Join(err, f.Close())
}

// importDB converts a database to a log and a checkpoint. If the message contains the membership, that
// membership takes precedence; see CorrectMembers.
func importDB(b *builder, m *pb.Message, f *etcddb.File) (*checkpoint.Checkpoint, error) {
	meta := m.GetSnapshot().GetMetadata()
	ck := positionOf(&f.Content)
	var err error
	if ck.ConfState, err = proto.Marshal(meta.GetConfState()); err != nil {
		return nil, err
	}
	if err := checkMessage(ck, m); err != nil {
		return nil, err
	}
	if err := b.correctFromMessage(&f.Content, m); err != nil {
		return nil, err
	}
	if ck.Sections, err = b.importSections(&f.Content, meta.GetConfState()); err != nil {
		return nil, err
	}
	if err := checkSections(ck); err != nil {
		return nil, err
	}
	if err := b.importRecords(&f.Content); err != nil {
		return nil, err
	}
	ck.Revision = max(1, b.last.Main, ck.CompactRev, ck.ScheduledCompact)
	return ck, checkPosition(ck)
}

// importRecords appends the records of a database.
func (b *builder) importRecords(c *etcddb.Content) error {
	var failed error
	err := c.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
		failed = b.importRecord(rev, tombstone, payload)
		return failed == nil
	})
	if failed != nil {
		return failed
	}
	return err
}

func (b *builder) importRecord(rev base.Revision, tombstone bool, payload []byte) error {
	r := revlog.Record{Meta: revlog.Meta{Rev: rev, Tombstone: tombstone}, KV: payload}
	var kv wire.KeyValueView
	if err := kv.UnmarshalWire(payload); err != nil {
		return damaged("revision %v: %v", rev, err)
	}
	r.Key = kv.Key
	if !tombstone {
		r.Create, r.Version, r.Lease = kv.CreateRevision, kv.Version, kv.Lease
	}
	if r.Create != rev.Main {
		r.Prev = rev // marks the previous revision as unknown; see revlog.Meta
	}
	return b.add(&r)
}

// importSections converts everything but the records to sections. If raft's configuration is
// known, the members are adjusted to it.
func (b *builder) importSections(c *etcddb.Content, conf *pb.ConfState) ([]checkpoint.Section, error) {
	s := newStores()
	if err := importMembers(s, c); err != nil {
		return nil, err
	}
	if conf != nil {
		if err := s.members.Follow(conf, b.o.Logger); err != nil {
			return nil, err
		}
	}
	for _, l := range c.Leases {
		if _, err := s.leases.Grant(l.ID, l.TTL); err != nil {
			return nil, fmt.Errorf("lease %s: %w", l.ID, err)
		}
		s.leases.Checkpoint(l.ID, l.Remaining)
	}
	for _, a := range c.Alarms {
		s.alarms.Activate(alarm.Alarm{Member: a.Member, Kind: alarm.Kind(a.Kind)})
	}
	var err error
	if s.auth, err = encodeAuth(c.Auth); err != nil {
		return nil, err
	}
	return s.sections()
}

// ContentOf converts a state to the content of a database.
func ContentOf(s *State, storageVersion string) (*etcddb.Content, error) {
	ck := s.sent()
	if err := checkPosition(ck); err != nil {
		return nil, err
	}
	st, err := readSections(ck)
	if err != nil {
		return nil, err
	}
	var conf pb.ConfState
	if err := proto.Unmarshal(ck.ConfState, &conf); err != nil {
		return nil, err
	}
	c := &etcddb.Content{
		Applied: ck.Applied, AppliedTerm: ck.AppliedTerm, CompactRev: ck.CompactRev,
		StorageVersion: storageVersion, ClusterVersion: st.members.Version(), Removed: st.members.Removed(),
	}
	if c.ConfState, err = etcddb.ConfState(conf.Voters, conf.Learners); err != nil {
		return nil, err
	}
	for _, m := range st.members.All() {
		b, err := json.Marshal(m)
		if err != nil {
			return nil, err
		}
		c.Members = append(c.Members, etcddb.Member{ID: m.ID, JSON: b})
	}
	if d := st.members.DowngradeJob(); d.Enabled {
		if c.Downgrade, err = json.Marshal(d); err != nil {
			return nil, err
		}
	}
	// Lease checkpoints are left out. With its default flags etcd never clears a checkpoint, so it would
	// keep renewing the lease to the checkpointed TTL while reporting the full TTL.
	for _, l := range st.leases.All() {
		c.Leases = append(c.Leases, etcddb.Lease{ID: l.ID, TTL: l.TTL})
	}
	for _, a := range st.alarms.List(alarm.None) {
		c.Alarms = append(c.Alarms, etcddb.Alarm{Member: a.Member, Kind: int32(a.Kind)})
	}
	if c.Auth, err = decodeAuth(st.auth); err != nil {
		return nil, err
	}
	c.Records = func(yield func(base.Revision, bool, []byte) bool) error {
		return s.Records(func(r revlog.Record) bool { return yield(r.Rev, r.Tombstone, r.KV) })
	}
	return c, nil
}

// DBOptions configures WriteDB.
type DBOptions struct {
	StorageVersion string // "3.7.0"
	// Planned, if not nil, is called with the length of the file before it is written.
	Planned func(bytes int64)
}

// readWeight is the number of bytes that can be read while planning the layout for the CPU cost of sending
// one byte (docs/internals/adr/0004).
const readWeight = 8

// WriteDB sends a snapshot as etcd's database file without a digest, like etcd's raft snapshots. It writes no
// temporary file. Instead it reads the records twice: once to plan the layout and once to write them.
//
// If the pace function is not nil, it is called before each write with the size of that write, and during
// layout with an equivalent number of bytes. It may block. Output is written to w in pieces of framePayload
// bytes or more. After an error, or if ctx is canceled, only part of the file has been sent. The caller must
// then abort the stream, because the receiver could mistake that part for the whole file.
func WriteDB(ctx context.Context, w io.Writer, o DBOptions, s *State, pace func(bytes int)) error {
	if err := writeDB(ctx, w, o, s, ready(ctx, pace)); err != nil {
		return fmt.Errorf("send database: %w", err)
	}
	return nil
}

func writeDB(ctx context.Context, w io.Writer, o DBOptions, s *State, ready func(int) error) error {
	c, err := ContentOf(s, o.StorageVersion)
	if err != nil {
		return err
	}
	records := c.Records
	c.Records = pacedRecords(records, ready)
	plan, err := etcddb.NewPlan(ctx, c)
	if err != nil {
		return err
	}
	c.Records = records // from here on the writes are paced
	if o.Planned != nil {
		o.Planned(plan.Bytes())
	}
	out := bufio.NewWriterSize(&readyWriter{w, ready}, framePayload)
	if err := plan.Write(ctx, out); err != nil {
		return err
	}
	return out.Flush()
}

type visitRecords = func(yield func(rev base.Revision, tombstone bool, payload []byte) bool) error

// pacedRecords wraps a record iterator so that it periodically calls the ready function.
func pacedRecords(records visitRecords, ready func(int) error) visitRecords {
	return func(yield func(base.Revision, bool, []byte) bool) error {
		var failed error
		owed := 0
		err := records(func(rev base.Revision, tombstone bool, payload []byte) bool {
			owed += len(payload)
			if owed >= framePayload*readWeight {
				failed = ready(owed / readWeight)
				owed = 0
			}
			return failed == nil && yield(rev, tombstone, payload)
		})
		if failed != nil {
			return failed
		}
		return err
	}
}

// readyWriter calls its ready function before each write.
type readyWriter struct {
	w     io.Writer
	ready func(int) error
}

func (r *readyWriter) Write(b []byte) (int, error) {
	if err := r.ready(len(b)); err != nil {
		return 0, err
	}
	return r.w.Write(b)
}
