package etcdctl

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func snapshotCommand(c *ctl) *cobra.Command {
	save := &cobra.Command{
		Use:   "save <filename>",
		Short: "Saves a snapshot of a member's data to a file",
		Example: `  # Save all of the cluster's data from one member.
  etcdctl --endpoints=https://10.0.0.1:2379 --cacert=ca.crt \
    --cert=client.crt --key=client.key snapshot save backup.db

  # Authenticate as root, and put the date in the file name.
  etcdctl --user=root:password snapshot save backup-$(date +%F).db

  # Compress the snapshot while saving it.
  set -o pipefail; etcdctl snapshot save /dev/stdout | gzip > backup.db.gz

  # Verify the snapshot and show what it contains.
  etcdutl snapshot status backup.db -w table`,
		RunE: c.run(func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return badArguments("snapshot save expects one argument <filename>")
			}
			cfg, err := c.configure(cmd)
			if err != nil {
				return err
			}
			ctx, cancel := c.limitedByFlag(cmd)
			defer cancel()
			if err := c.saveSnapshot(ctx, cfg, args[0]); err != nil {
				return fail(exitInterrupted, err)
			}
			return nil
		}),
	}
	return group(
		"snapshot <subcommand>",
		"Manages member snapshots",
		save,
		movedCommand(c, "restore"),
		movedCommand(c, "status"),
	)
}

// movedCommand returns a hidden command for a subcommand that moved to etcdutl in 3.6. It always fails. etcd's
// etcdctl prints its help and exits with 0 instead, which a script would mistake for a successful restore.
func movedCommand(c *ctl, name string) *cobra.Command {
	return &cobra.Command{
		Use:                name,
		Hidden:             true,
		DisableFlagParsing: true,
		RunE: c.run(func(*cobra.Command, []string) error {
			return fmt.Errorf("snapshot %[1]s has moved to another program: etcdutl snapshot %[1]s", name)
		}),
	}
}

// saveSnapshot downloads a snapshot and verifies it before replacing the file at the given path. If the path
// is a pipe or a device, the snapshot is verified only after it has been written.
func (c *ctl) saveSnapshot(ctx context.Context, cfg clientv3.Config, path string) (err error) {
	if len(cfg.Endpoints) != 1 {
		err := fmt.Errorf("snapshot must be requested to one selected node, not multiple %v", cfg.Endpoints)
		if len(cfg.Endpoints) == 0 {
			return err
		}
		return hinted{err, "every member has all of the data, so choose one: --endpoints=" + cfg.Endpoints[0]}
	}
	client, err := clientv3.New(cfg)
	if err != nil {
		return err
	}
	defer client.Close()
	log := c.logger(zapcore.InfoLevel)

	file, err := createOut(path)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, file.discard())
		}
	}()
	messages := c.Stdout
	if sameFile(file.File, c.Stdout) {
		messages = c.Stderr
	}
	if file.target != "" {
		log.Info("created temporary db file", zap.String("path", file.Name()))
	}

	start := c.Clock.Now()
	resp, err := client.SnapshotWithVersion(ctx)
	if err != nil {
		return err
	}
	defer resp.Snapshot.Close()
	log.Info("fetching snapshot", zap.String("endpoint", cfg.Endpoints[0]))
	size, err := copyChecked(file, resp.Snapshot)
	if err != nil {
		return err
	}
	log.Info("fetched snapshot", zap.String("endpoint", cfg.Endpoints[0]),
		zap.String("size", humanize.Bytes(uint64(size))),
		zap.Duration("took", c.Clock.Now().Sub(start)),
		zap.String("etcd-version", resp.Version))
	if err := file.commit(); err != nil {
		return err
	}
	log.Info("saved", zap.String("path", path))
	fmt.Fprintf(messages, "Snapshot saved at %s\n", path)
	if resp.Version != "" { // the storage version, which servers before 3.6 do not report
		fmt.Fprintf(messages, "Server version %s\n", resp.Version)
	}
	return nil
}

// copyChecked copies a snapshot and verifies the SHA-256 checksum at its end. A database is a multiple of 512
// bytes long, so the total size shows whether a checksum is present.
func copyChecked(dst io.Writer, src io.Reader) (size int64, err error) {
	sum := sha256.New()
	var tail []byte // the last bytes read: the checksum, if there is one
	buf := make([]byte, 256<<10)
	for {
		n, readErr := src.Read(buf)
		if n > 0 {
			if _, err := dst.Write(buf[:n]); err != nil {
				return size, fmt.Errorf("could not write snapshot: %w", err)
			}
			size += int64(n)
			tail = append(tail, buf[:n]...)
			if extra := len(tail) - sha256.Size; extra > 0 {
				sum.Write(tail[:extra])
				tail = append(tail[:0], tail[extra:]...)
			}
		}
		if errors.Is(readErr, io.EOF) {
			break
		}
		if readErr != nil {
			return size, fmt.Errorf("could not write snapshot: %w", readErr)
		}
	}
	if size%512 != sha256.Size {
		return size, fmt.Errorf("sha256 checksum not found [bytes: %d]", size)
	}
	if got := sum.Sum(nil); !bytes.Equal(got, tail) {
		return size, fmt.Errorf("expected sha256 %v, got %v", tail, got)
	}
	return size, nil
}
