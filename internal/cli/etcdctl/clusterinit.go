package etcdctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"keelson/internal/base/vfs"
	"keelson/internal/cli/backuplist"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
)

const latestPoint = "latest"

type initFlags struct {
	fromBackup, fromSnapshot, identity string
	moment                             backuplist.Flags
}

func clusterInitCommand(c *ctl) *cobra.Command {
	var f initFlags
	cmd := c.command("init [--from-backup [POINT] | --from-snapshot FILE]", "Creates a cluster on empty peers",
		func(cmd *cobra.Command, args []string) error { return f.run(c, cmd, args) })
	cmd.Long = `Creates a cluster on peers that are all empty, and waits until it serves
clients. The cluster starts empty, from the members' backups or from a snapshot.

` + orderHelp
	cmd.Example = `  # Create an empty cluster.
  etcdctl cluster init

  # Restore the newest backup, or the state of 15 minutes ago.
  etcdctl cluster init --from-backup --identity backup-restore.key
  etcdctl cluster init --from-backup --ago 15m

  # Move from another cluster.
  etcdctl cluster init --from-snapshot snapshot.db`
	cmd.DisableFlagsInUseLine = true
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	fs := cmd.Flags()
	fs.StringVar(&f.fromBackup, "from-backup", "", "Start from this restore point of the backups")
	fs.Lookup("from-backup").NoOptDefVal = latestPoint
	fs.StringVar(&f.fromSnapshot, "from-snapshot", "", "Start from this snapshot file")
	fs.StringVar(&f.identity, "identity", "", identityHelp)
	f.moment.Register(fs)
	return cmd
}

func (f *initFlags) run(c *ctl, cmd *cobra.Command, args []string) error {
	request, err := f.request(cmd, args, c.Clock.Now())
	if err != nil {
		return fail(exitArguments, err)
	}
	o, err := newOrder(c, cmd, f.identity)
	if err != nil {
		return err
	}
	request.Identity = o.identity
	var accepted control.Accepted
	send := func(ctx context.Context, endpoint string) error {
		return o.post(ctx, endpoint, control.InitPath, request, &accepted)
	}
	if f.fromSnapshot != "" {
		file, size, err := openSnapshot(f.fromSnapshot)
		if err != nil {
			return fail(exitArguments, err)
		}
		defer file.Close()
		send = func(ctx context.Context, endpoint string) error {
			body := &upload{c: c, file: io.NewSectionReader(file, 0, size)}
			return body.send(ctx, o.client, endpoint, &accepted)
		}
	}
	if err := o.carryOut(send, &accepted, nil); err != nil {
		return err
	}
	return c.out.print(&clusterOpened{accepted.Cluster, &accepted})
}

// request checks the command line and returns its request, without the restore key. An empty value is an error, so
// that an unset shell variable does not create an empty cluster.
func (f *initFlags) request(cmd *cobra.Command, args []string, now time.Time) (control.Init, error) {
	given := cmd.Flags().Changed
	point := f.fromBackup
	if point == latestPoint && len(args) > 0 {
		// A flag whose value is optional takes it only after "=", so POINT after a space arrives as an argument.
		point, args = args[0], args[1:]
	}
	switch {
	case len(args) > 0:
		return control.Init{}, fmt.Errorf("unexpected argument %q; use --from-backup or --from-snapshot", args[0])
	case given("from-backup") && given("from-snapshot"):
		return control.Init{}, errors.New("use only one of --from-backup and --from-snapshot")
	case given("from-snapshot") && f.fromSnapshot == "":
		return control.Init{}, errors.New("the file name after --from-snapshot is empty")
	case given("from-backup") && point == "":
		return control.Init{}, errors.New("the restore point after --from-backup is empty")
	case !given("from-backup"):
		for _, name := range []string{"at", "ago", "rev", "identity"} {
			if given(name) {
				return control.Init{}, fmt.Errorf("--%s needs --from-backup", name)
			}
		}
		return control.Init{}, nil
	}

	if point == latestPoint {
		point = "" // which can be combined with a time
	}
	s, err := f.moment.Selector(point, now)
	switch {
	case err != nil:
		return control.Init{}, err
	case given("rev") && point == "":
		return control.Init{}, errors.New("--rev needs a generation, as in --from-backup GENERATION")
	case given("rev"):
		point = fmt.Sprintf("%s:%d", s.Generation, s.Revision)
	}
	return control.Init{FromBackup: cmp.Or(point, latestPoint), At: s.Time}, nil
}

const identityHelp = "Send the restore key in this file to the members, for encrypted backups"

// readIdentity returns the content of a restore key file. It checks the content, so that a mistyped name does not send
// some other secret to the members.
func readIdentity(name string) ([]byte, error) {
	if name == "" {
		return nil, nil
	}
	if _, err := backup.ReadRestoreKey(vfs.OS{}, name); err != nil {
		return nil, err
	}
	return os.ReadFile(name)
}

// openSnapshot opens a snapshot file and returns its size.
func openSnapshot(name string) (*os.File, int64, error) {
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return nil, 0, err
	case !info.Mode().IsRegular():
		return nil, 0, fmt.Errorf("%s is not a regular file; save the snapshot to a file first", name)
	case info.Size() == 0:
		return nil, 0, fmt.Errorf("%s is empty", name)
	}
	file, err := os.Open(name)
	return file, info.Size(), err
}

// upload is one attempt to send a snapshot. Its progress bar appears only once the member asks for the body.
type upload struct {
	c    *ctl
	file *io.SectionReader
	sent atomic.Int64

	mu      sync.Mutex // net/http calls Read from its own goroutine, even after the response has arrived
	bar     *progressBar
	ended   bool
	readErr error
}

// send has no timeout, because the time for sending and checking a snapshot grows with its size.
func (u *upload) send(ctx context.Context, client *controlClient, endpoint string, accepted *control.Accepted) error {
	req := newRequest(ctx, http.MethodPost, control.SnapshotPath, u)
	req.ContentLength = u.file.Size()
	req.Header.Set("Content-Type", "application/octet-stream")
	req.Header.Set("Expect", "100-continue")
	err := client.call(endpoint, req, accepted)

	u.mu.Lock()
	defer u.mu.Unlock()
	u.ended = true
	if u.bar != nil {
		u.bar.finish()
	}
	return cmp.Or(u.readErr, err)
}

func (u *upload) Read(p []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.ended {
		return 0, io.ErrClosedPipe
	}
	if u.bar == nil {
		fmt.Fprintln(u.c.Stderr, "Uploading the snapshot (in MB)")
		u.bar = startBarIn(u.c, "MB", megabytes(u.file.Size()), func() int { return megabytes(u.sent.Load()) })
	}
	n, err := u.file.Read(p)
	u.sent.Add(int64(n))
	if err != nil && u.sent.Load() < u.file.Size() {
		u.readErr = fmt.Errorf("cannot read the whole snapshot: %w", err)
	}
	return n, err
}

// megabytes rounds up, so that the progress bar of a small file has a total.
func megabytes(n int64) int { return int((n + humanize.MByte - 1) / humanize.MByte) }
