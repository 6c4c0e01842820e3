package etcdctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"filippo.io/age"
	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/mvccpb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
)

// maxSavedBytes limits the total size of the keys and values that are loaded from a backup into memory.
const maxSavedBytes = 1 << 30

// backupFlags select a backup repository and a point in time within it.
type backupFlags struct {
	url, identity, at string
	revision          int64
}

func (c *ctl) restoreKeysCommand() *cobra.Command {
	var f undoFlags
	var b backupFlags
	cmd := &cobra.Command{
		Use:   "restore-keys [options] <key>",
		Short: "Restores keys from an automatic backup",
		Long: `Restores keys to their values in an automatic backup. Like undo, it shows the
changes first and asks for confirmation. The backup is decrypted locally, so the
private keys never leave this machine.

  etcdctl backup restore-keys --url s3://backups/prod-etcd --identity key.txt \
    --at 2026-12-18T20:00:00Z --prefix /registry/configmaps/shop/`,
		RunE: c.run(func(cmd *cobra.Command, args []string) error {
			if b.url == "" {
				return badArguments("restore-keys needs --url")
			}
			if err := f.check("restore-keys", args); err != nil {
				return err
			}
			return c.restoreKeys(cmd, &f, &b, args[0])
		}),
	}
	f.add(cmd)
	fs := cmd.Flags()
	fs.StringVar(&b.url, "url", "", "URL of the backup repository, as in the server's --backup-url")
	fs.StringVar(&b.identity, "identity", "", "age identity file with the private keys that decrypt the backups")
	fs.StringVar(&b.at, "at", "latest", "time to restore to: a timestamp such as 2026-12-18T20:00:00Z, an offset "+
		"such as -15m, or latest")
	fs.Int64Var(&b.revision, "rev", 0, "revision to restore to, instead of --at")
	return cmd
}

func (c *ctl) restoreKeys(cmd *cobra.Command, f *undoFlags, b *backupFlags, key string) error {
	client, err := c.connect(cmd)
	if err != nil {
		return err
	}
	p := &putBack{c: c, client: client, flags: f, key: key}
	// Like snapshots, backups have no default timeout.
	m, err := p.readBackup(context.Background(), b)
	if err != nil {
		return err
	}
	p.revision = m.Revision
	if b.revision == 0 {
		p.when = m.Time
	}
	return p.run(keelsonv1.NewOperationsClient(client.ActiveConnection()))
}

// readBackup reads the keys as they were in a backup.
func (p *putBack) readBackup(ctx context.Context, b *backupFlags) (m backup.Moment, err error) {
	c := p.c
	disk := vfs.OS{}
	store, err := backup.OpenStore(b.url, backup.Outside{FS: disk, Clock: c.Clock})
	if err != nil {
		return m, err
	}
	var ids []age.Identity
	if b.identity != "" {
		if ids, err = backup.ReadIdentities(disk, b.identity); err != nil {
			return m, err
		}
	}
	r, err := backup.NewReader(ctx, store, ids)
	if err != nil {
		return m, err
	}
	if m, err = c.moment(ctx, r, b); err != nil {
		return m, err
	}
	dir, err := os.MkdirTemp("", "etcdctl-backup-")
	if err != nil {
		return m, err
	}
	s, err := r.Open(ctx, m, disk, filepath.ToSlash(dir))
	if err != nil {
		return m, errors.Join(err, os.RemoveAll(dir))
	}
	saved, err := collect(s, p.keyRange())
	p.past = saved
	return m, errors.Join(err, s.Close())
}

func (c *ctl) moment(ctx context.Context, r *backup.Reader, b *backupFlags) (backup.Moment, error) {
	if b.revision < 0 {
		return backup.Moment{}, badArguments("--rev must be greater than 0")
	}
	if b.revision != 0 {
		return r.AtRevision(ctx, b.revision)
	}
	if b.at == "latest" {
		return r.Latest(), nil
	}
	when, err := time.Parse(time.RFC3339, b.at)
	if ago, agoErr := time.ParseDuration(b.at); agoErr == nil && ago <= 0 {
		when, err = c.Clock.Now().Add(ago), nil
	}
	if err != nil {
		return backup.Moment{}, badArguments("--at needs a time like 2026-12-18T20:00:00Z, or -15m")
	}
	return r.AtTime(ctx, when)
}

// savedKeys holds the key-value pairs loaded from a backup, sorted by key.
type savedKeys []*mvccpb.KeyValue

// collect reads the last version of each key in a range.
func collect(s *backup.State, keys base.KeyRange) (savedKeys, error) {
	last, size := map[string]*mvccpb.KeyValue{}, 0
	var failed error
	err := s.Content.Records(func(_ base.Revision, tombstone bool, payload []byte) bool {
		kv := &mvccpb.KeyValue{}
		failed = proto.Unmarshal(payload, kv)
		if failed != nil || !keys.Contains(kv.Key) {
			return failed == nil
		}
		size -= proto.Size(last[string(kv.Key)])
		if tombstone {
			delete(last, string(kv.Key))
			return true
		}
		last[string(kv.Key)] = kv
		size += len(payload)
		if size > maxSavedBytes {
			failed = fmt.Errorf(
				"the keys and values exceed %s; choose a longer prefix, or restore the whole backup with etcdutl",
				humanize.IBytes(maxSavedBytes),
			)
		}
		return failed == nil
	})
	saved := make(savedKeys, 0, len(last))
	for _, kv := range last {
		saved = append(saved, kv)
	}
	slices.SortFunc(saved, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
	return saved, cmp.Or(failed, err)
}

func (s savedKeys) keys() keyList { return &s }

func (s *savedKeys) first() (*mvccpb.KeyValue, error) {
	if len(*s) == 0 {
		return nil, nil
	}
	return (*s)[0], nil
}

func (s *savedKeys) next() { *s = (*s)[1:] }

func (s savedKeys) values(some []change) ([]*mvccpb.KeyValue, error) {
	values := make([]*mvccpb.KeyValue, len(some))
	for i, ch := range some {
		at, ok := slices.BinarySearchFunc(s, ch.key, func(kv *mvccpb.KeyValue, key []byte) int {
			return bytes.Compare(kv.Key, key)
		})
		if ok {
			values[i] = s[at]
		}
	}
	return values, nil
}
