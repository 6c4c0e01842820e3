package etcdutl

import (
	"context"
	"fmt"
	"path"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/reflect/protoreflect"

	"keelson/internal/base/wire"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

func dumpCommand(u *utl) *cobra.Command {
	var walDir string
	part := func(name, short string, unlock func(context.Context, datadir.Dirs) error,
		dump func(datadir.Dirs) error) *cobra.Command {
		return &cobra.Command{
			Use:   name + " <data-dir>",
			Short: short,
			Args:  cobra.ExactArgs(1),
			RunE: u.body(func(ctx context.Context, args []string) error {
				p := datadir.Of(args[0], walDir)
				if err := unlock(ctx, p); err != nil {
					return err
				}
				return dump(p)
			}),
		}
	}
	cmd := &cobra.Command{Use: "dump <subcommand>", Short: "Prints the files of a stopped member as text"}
	cmd.PersistentFlags().StringVar(&walDir, "wal-dir", "", "Path to the WAL directory, if it is outside the data "+
		"directory")
	cmd.AddCommand(
		part("wal", "Prints the records of the raft log", u.unlockIfGiven, u.dumpWAL),
		part("checkpoint", "Prints the checkpoints, newest first", u.unlock, u.dumpCheckpoints),
		part("revlog", "Prints the revisions in the newest checkpoint", u.unlock, u.dumpRevlog),
		part("index", "Prints the index file, a cache that speeds up startup", u.unlock, u.dumpIndex),
	)
	return cmd
}

// dumpWAL prints the records up to the first damaged one, and then the error.
func (u *utl) dumpWAL(p datadir.Dirs) error {
	sum, err := wal.Decrypt(u.FS, p.WAL, u.keys, func(r wal.Record) error {
		_, err := fmt.Fprintf(u.Stdout, "%s %d %s\n", r.File, r.Offset, walRecordText(r, u.keys != nil))
		return err
	})
	if err == nil && sum.Torn != "" {
		fmt.Fprintf(u.Stdout, "unfinished write at %d: %s\n", sum.EndOffset, sum.Torn)
	}
	return err
}

func walRecordText(r wal.Record, decrypted bool) string {
	switch {
	case r.Entry != nil:
		e := r.Entry
		if r.Kind == wal.KindEncryptedEntry && !decrypted {
			return fmt.Sprintf("entry term=%d index=%d encrypted", e.GetTerm(), e.GetIndex())
		}
		return fmt.Sprintf("entry term=%d index=%d %s", e.GetTerm(), e.GetIndex(), entryText(e))
	case r.State != nil:
		return fmt.Sprintf("state term=%d vote=%x commit=%d", r.State.GetTerm(), r.State.GetVote(), r.State.GetCommit())
	case r.Snapshot != nil:
		return fmt.Sprintf("snapshot term=%d index=%d", r.Snapshot.Term, r.Snapshot.Index)
	case r.Kind == wal.KindMetadata:
		if member, cluster, err := wal.ParseMetadata(r.Data); err == nil {
			return fmt.Sprintf("metadata member=%s cluster=%s", member, cluster)
		}
	case r.Kind == wal.KindCRC:
		return fmt.Sprintf("crc %08x", r.CRC)
	case r.Kind == wal.KindKey:
		return fmt.Sprintf("key %d", r.DataKey)
	}
	return fmt.Sprintf("%s %q", r.Kind, r.Data)
}

func entryText(e *raftpb.Entry) string {
	switch {
	case e.GetType() != raftpb.EntryNormal:
		return fmt.Sprintf("%s %d bytes", e.GetType(), len(e.GetData()))
	case len(e.GetData()) == 0:
		return "empty"
	}
	request, err := wire.ParseRaftRequest(e.GetData())
	if err != nil {
		return fmt.Sprintf("not understood (%v) %q", err, e.GetData())
	}
	return fmt.Sprintf("%s id=%x %d bytes", requestName(request.Kind), request.Header.ID, len(request.Body))
}

// requestName returns the name of a request's field in a raft entry.
func requestName(kind wire.Kind) string {
	if kind == wire.KindV2 {
		return "v2"
	}
	fields := (&pb.InternalRaftRequest{}).ProtoReflect().Descriptor().Fields()
	if f := fields.ByNumber(protoreflect.FieldNumber(kind)); f != nil {
		return string(f.Name())
	}
	return fmt.Sprintf("request %d", kind)
}

func (u *utl) dumpCheckpoints(p datadir.Dirs) error {
	all, err := u.checkpoints(p.Checkpoints)
	for _, c := range all {
		u.dumpCheckpoint(c)
	}
	return err
}

func (u *utl) dumpCheckpoint(c *checkpoint.Checkpoint) {
	fmt.Fprintf(u.Stdout, "%s applied=%d term=%d revision=%d compacted=%d compaction=%d\n",
		checkpoint.FileName(c.Applied), c.Applied, c.AppliedTerm, c.Revision, c.CompactRev, c.ScheduledCompact)
	if manifest, err := revlog.ParseManifest(c.Log); err != nil {
		fmt.Fprintf(u.Stdout, "  manifest: %v\n", err)
	} else {
		for _, s := range manifest.Segments {
			fmt.Fprintf(u.Stdout, "  segment id=%016x bytes=%d records=%d sealed=%v revisions=%s..%s\n",
				s.ID, s.Bytes, s.Records, s.Sealed, s.First, s.Last)
		}
	}
	for _, s := range c.Sections {
		fmt.Fprintf(u.Stdout, "  section %s %d bytes\n", s.Name, len(s.Data))
	}
}

func (u *utl) dumpRevlog(p datadir.Dirs) error {
	all, err := u.checkpoints(p.Checkpoints)
	if len(all) == 0 {
		if err == nil {
			err = fmt.Errorf("%s holds no checkpoint", p.Checkpoints)
		}
		return err
	}
	manifest, err := revlog.ParseManifest(all[0].Log)
	if err != nil {
		return err
	}
	return revlog.Walk(
		u.FS,
		u.keys,
		path.Join(p.Member, manifest.DirName()),
		manifest,
		func(file string, offset int64, r revlog.Record) error {
			what := "put"
			if r.Tombstone {
				what = "delete"
			}
			_, err := fmt.Fprintf(u.Stdout, "%s %d rev=%s prev=%s %s key=%q create=%d version=%d lease=%s %d bytes\n",
				path.Base(file), offset, r.Rev, r.Prev, what, r.Key, r.Create, r.Version, r.Lease, len(r.KV))
			return err
		},
	)
}

// dumpIndex prints the keys in the index file. It stops at the first corruption and returns it as the error.
func (u *utl) dumpIndex(p datadir.Dirs) error {
	_, err := mvcc.WalkIndexFile(u.files(), indexFile(p), func(key []byte, olds []keyindex.Old, e mvcc.Entry) error {
		what := "put"
		if e.Tombstone {
			what = "delete"
		}
		_, err := fmt.Fprintf(u.Stdout, "%s rev=%s key=%q create=%d version=%d lease=%s older=%d\n",
			what, e.Mod, key, e.Create, e.Version, e.Lease, len(olds))
		return err
	})
	return err
}
