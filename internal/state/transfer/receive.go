package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/revlog"
)

// Formats of the body of a raft snapshot.
const (
	FormatDB      = ""                  // etcd's database file
	FormatRecords = "keelson-records-1" // WriteRecords
)

// Options configures Receive and Import.
type Options struct {
	FS       vfs.FS
	Keys     *encryption.Keys // used for all files; nil means no encryption
	StateDir string           // the member's directory, which contains the log's directory
	Logger   *zap.Logger
	Clock    clock.Clock
	NoSync   bool
	// SegmentBytes and TailBytes are passed on to the revision log. Zero selects the default.
	SegmentBytes int64
	TailBytes    int
	// Repair is passed on to the revision log.
	Repair func(base.Revision, uint32, *revlog.CorruptError) (revlog.Record, error)

	inline bool // sets revlog.Options.Inline, for deterministic tests
}

// maxStateBytes limits the part of the stream that precedes the records, which holds the small stores.
const maxStateBytes = 1 << 30

// maxAttempts is the maximum number of directories for one index.
const maxAttempts = 16

// files returns the file system to use for files that are written only once.
func (o Options) files() vfs.FS { return encryption.FS{FS: o.FS, Keys: o.Keys} }

func (o Options) logOptions(dir string) revlog.Options {
	return revlog.Options{
		FS: o.FS, Keys: o.Keys, Dir: dir, Logger: o.Logger, Clock: o.Clock, NoSync: o.NoSync,
		SegmentBytes: o.SegmentBytes, TailBytes: o.TailBytes, Inline: o.inline, Repair: o.Repair,
	}
}

// Receive reads a snapshot in the given format from body, and builds the new state alongside the current
// state. The raft snapshot message m must have the same index, term and configuration as the body. When
// Receive returns, everything is durable except the checkpoint, which has not been written. It fails if
// ctx is canceled or reading the body fails.
//
// A member receives a snapshot only from its leader, and only when raft has requested it. Receiving a
// snapshot that is not newer than the current state is pointless, because raft ignores the message.
func Receive(ctx context.Context, o Options, m *pb.Message, format string, body io.Reader) (*Incoming, error) {
	in, err := receive(ctx, o, m, format, body)
	if err != nil {
		return nil, fmt.Errorf("receive state: %w", err)
	}
	return in, nil
}

func receive(ctx context.Context, o Options, m *pb.Message, format string, body io.Reader) (*Incoming, error) {
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	meta := m.GetSnapshot().GetMetadata()
	if meta.GetIndex() == 0 || meta.GetTerm() == 0 || len(meta.GetConfState().GetVoters()) == 0 {
		return nil, errors.New("the message has no snapshot with index, term and voters")
	}
	take := receiveRecords
	switch format {
	case FormatRecords:
	case FormatDB:
		take = receiveDB
	default:
		return nil, fmt.Errorf("unknown format %q", format)
	}
	b := &builder{o: o, ctx: ctx}
	if err := b.begin(meta.GetIndex()); err != nil {
		return nil, errors.Join(err, b.abandon())
	}
	ck, err := take(b, m, body)
	if err == nil {
		err = b.finish(ck)
	}
	if err != nil {
		return nil, errors.Join(err, b.abandon())
	}
	o.Logger.Info("received a state from another member", zap.Uint64("snapshot-index", meta.GetIndex()),
		zap.Int64("revision", ck.Revision), zap.Int64("records", b.records), zap.Int64("bytes", b.bytes),
		zap.String("directory", b.dir))
	return &Incoming{Checkpoint: ck, Dir: b.dir, Manifest: b.manifest, Log: b.log, fs: o.FS, files: o.files()}, nil
}

// receiveRecords reads a stream produced by WriteRecords.
func receiveRecords(b *builder, m *pb.Message, body io.Reader) (*checkpoint.Checkpoint, error) {
	f := frameReader{r: body}
	if err := f.header(); err != nil {
		return nil, err
	}
	var (
		state   stateBuffer
		ck      *checkpoint.Checkpoint
		records recordReader
	)
	for {
		kind, payload, err := f.next()
		if err != nil {
			return nil, err
		}
		if kind == kindState && ck == nil {
			if err := state.add(payload, maxStateBytes); err != nil {
				return nil, err
			}
			continue
		}
		if ck == nil {
			records.t.stateBytes = uint64(state.Len())
			if ck, err = decodeState(state.Bytes(), m); err != nil {
				return nil, err
			}
			b.upTo = ck.Revision
		}
		switch kind {
		case kindRecords:
			if err := records.feed(payload, b.add); err != nil {
				return nil, err
			}
		case kindEnd:
			if t, ok := parseTotals(payload); !ok || t != records.t || len(records.part) > 0 {
				return nil, damaged("its contents do not match the totals in the end frame")
			}
			return ck, f.atEnd()
		default:
			return nil, damaged("frame %d of kind %d", f.seq, kind)
		}
	}
}

// decodeState decodes and validates the state that precedes the records in a stream.
func decodeState(b []byte, m *pb.Message) (*checkpoint.Checkpoint, error) {
	ck, err := checkpoint.Decode(b)
	if err != nil {
		return nil, damaged("%v", err)
	}
	if err := checkPosition(ck); err != nil {
		return nil, err
	}
	if err := checkMessage(ck, m); err != nil {
		return nil, err
	}
	return ck, checkSections(ck)
}

// claim creates a new directory for the log at an index. The lock prevents two concurrent calls from
// using the same directory.
func claim(o *Options, index uint64) (dir string, lock io.Closer, err error) {
	for attempt := range maxAttempts {
		dir = path.Join(o.StateDir, revlog.ReceivedDirName(index, attempt))
		if _, err := o.FS.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			if err != nil {
				return "", nil, err
			}
			continue
		}
		if err := o.FS.MkdirAll(dir); err != nil {
			return "", nil, err
		}
		lock, err := o.FS.Lock(path.Join(dir, lockName))
		if errors.Is(err, vfs.ErrLocked) {
			continue
		}
		if err != nil {
			return "", nil, errors.Join(err, o.FS.RemoveAll(dir))
		}
		return dir, lock, nil
	}
	return "", nil, fmt.Errorf("all %d directory names for index %d are taken in %s", maxAttempts, index, o.StateDir)
}

// lockName names the lock file that exists in the log's directory while the log is being built.
const lockName = "LOCK"
