package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/safetext"
	"keelson/internal/base/vfs"
	"keelson/internal/cli/backuplist"
	"keelson/internal/ops/backup"
)

// repositoryFlags say how to read the automatic backups.
type repositoryFlags struct{ url, identity string }

func (f *repositoryFlags) add(set *pflag.FlagSet) {
	set.StringVar(&f.url, "url", "", "Read the backups at this URL directly instead of through a member")
	set.StringVar(&f.identity, "identity", "", "File with the restore key, for encrypted backups")
}

// open returns the repository at --url or, without that flag, the repository of the given member.
func (f *repositoryFlags) open(c *ctl, member *memberStore) (*backup.Repository, error) {
	var key *backup.Key
	var err error
	if f.identity != "" {
		key, err = backup.ReadRestoreKey(vfs.OS{}, f.identity)
		if err != nil {
			return nil, err
		}
	}
	if f.url == "" {
		return backup.NewRepository(member, key), nil
	}
	store, err := backup.OpenStore(f.url, backup.Outside{FS: vfs.OS{}, Clock: c.Clock})
	if err != nil {
		return nil, err
	}
	return backup.NewRepository(store, key), nil
}

func backupListCommand(c *ctl) *cobra.Command {
	var f repositoryFlags
	cmd := c.command("list", "Lists the generations and restore points", func(cmd *cobra.Command, _ []string) error {
		if _, err := c.configure(cmd); err != nil {
			return err
		}
		var member *memberStore
		var err error
		if f.url == "" {
			member, err = c.findMemberStore(false)
			if err != nil {
				return err
			}
		}
		repo, err := f.open(c, member)
		if err != nil {
			return err
		}
		if member != nil && member.signed() {
			repo.ExpectSignatures()
		}
		format := c.globals.writeOut
		if format != "simple" && format != "json" {
			return notSupported(format)
		}
		ctx, cancel := c.limitedByFlag(cmd)
		defer cancel()
		catalog, err := repo.Catalog(ctx)
		if err != nil {
			return err
		}
		plaintext := func(g *backup.Generation) bool { return !g.Unverified && len(g.Bases) > 0 }
		if f.identity == "" && slices.ContainsFunc(catalog.Generations, plaintext) {
			fmt.Fprintln(c.Stderr, "Warning:", backuplist.NotAuthenticated)
		}
		return backuplist.Write(c.Stdout, repo.String(), catalog, format == "json")
	})
	cmd.Args = cobra.NoArgs
	f.add(cmd.Flags())
	return cmd
}

// firstMember calls the ask function with a client for each endpoint in turn, until a call succeeds. Otherwise it
// returns the first error. The clients stay open until Main returns.
func (c *ctl) firstMember(endpoints []string, ask func(context.Context, *clientv3.Client) error) error {
	first := errors.New("there are no endpoints")
	for i, endpoint := range endpoints {
		cfg := c.client
		cfg.Endpoints = []string{endpoint}
		client, err := c.open(cfg)
		if err == nil {
			ctx, cancel := c.limited()
			err = ask(ctx, client)
			cancel()
		}
		if err == nil {
			return nil
		}
		if i == 0 {
			first = err
		}
	}
	return first
}

func operationsOf(client *clientv3.Client) keelsonv1.OperationsClient {
	return keelsonv1.NewOperationsClient(client.ActiveConnection())
}

// memberStore is a read-only backup.Store that reads the repository through a member. The objects arrive as they
// are stored, so the restore key never leaves this process.
type memberStore struct {
	operations keelsonv1.OperationsClient
	status     *keelsonv1.BackupStatusResponse
}

// generation returns the cluster's generation, or 0 if it has none yet.
func (s *memberStore) generation() base.GenerationID {
	id, _ := base.ParseGenerationID(s.status.Generation) // An empty ID yields 0.
	return id
}

// signed reports whether the member has --backup-key.
func (s *memberStore) signed() bool { return s.status.Recipients > 0 }

// noBackupsError reports that every member that was asked has reported that it makes no backups.
type noBackupsError struct{ error }

func (e noBackupsError) Unwrap() error { return e.error }

var errOffDuty = errors.New("the member that makes the backups is not reachable")

// findMemberStore looks for a member that has --backup-url, first among the endpoints and then among the others.
// With onDuty, it accepts only the member that makes the backups.
func (c *ctl) findMemberStore(onDuty bool) (*memberStore, error) {
	var found *memberStore
	var others []string
	asked, without := 0, 0
	ask := func(ctx context.Context, client *clientv3.Client) error {
		operations := operationsOf(client)
		s, err := operations.BackupStatus(ctx, &keelsonv1.BackupStatusRequest{})
		if err == nil && (s.OnDuty || !onDuty) {
			found = &memberStore{operations, s}
			return nil
		}
		asked++
		if isUnimplemented(err) || status.Code(err) == codes.FailedPrecondition {
			without++
		}
		if others == nil {
			others = c.otherEndpoints(ctx, client)
		}
		if err == nil {
			return errOffDuty
		}
		return endpointError(ctx, client, client.Endpoints()[0], "backup", err)
	}
	err := c.firstMember(c.client.Endpoints, ask)
	switch {
	case err == nil || c.firstMember(others, ask) == nil:
		return found, nil
	case without > 0 && without == asked:
		return nil, noBackupsError{err}
	}
	return nil, err
}

// otherEndpoints returns the members' client URLs that are not among the endpoints, or nil if the request fails.
func (c *ctl) otherEndpoints(ctx context.Context, client *clientv3.Client) []string {
	members, err := client.MemberList(ctx)
	if err != nil {
		return nil
	}
	var urls []string
	for _, m := range members.Members {
		urls = append(urls, m.ClientURLs...)
	}
	return slices.DeleteFunc(urls, func(url string) bool { return slices.Contains(c.client.Endpoints, url) })
}

var errReadOnly = errors.New("backups cannot be changed through a member")

func (s *memberStore) Put(context.Context, string, io.Reader) (int64, error) { return 0, errReadOnly }
func (s *memberStore) Delete(context.Context, string) error                  { return errReadOnly }
func (s *memberStore) String() string                                        { return safetext.Escape(s.status.Url) }

func (s *memberStore) List(ctx context.Context, prefix string) ([]backup.Object, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := s.operations.BackupObjects(ctx, &keelsonv1.BackupObjectsRequest{Prefix: prefix})
	if err != nil {
		return nil, storeError(err)
	}
	var all []backup.Object
	for len(all) <= backup.MaxObjects {
		batch, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			slices.SortFunc(all, func(a, b backup.Object) int { return strings.Compare(a.Name, b.Name) })
			return all, nil
		}
		if err != nil {
			return nil, storeError(err)
		}
		for _, o := range batch.Objects {
			all = append(all, backup.Object{Name: o.Name, Bytes: o.Bytes})
		}
	}
	return nil, fmt.Errorf("%s has more than %d objects", s, backup.MaxObjects)
}

func (s *memberStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := s.operations.BackupRead(ctx, &keelsonv1.BackupReadRequest{Name: name})
	if err != nil {
		cancel()
		return nil, storeError(err)
	}
	// Only the first message shows whether the object exists.
	r := &objectStream{stream: stream, cancel: cancel}
	r.receive()
	if r.err != nil && !errors.Is(r.err, io.EOF) {
		cancel()
		return nil, r.err
	}
	return r, nil
}

func storeError(err error) error {
	s := status.Convert(err)
	switch s.Code() {
	case codes.NotFound:
		return fs.ErrNotExist
	case codes.DataLoss:
		return vfs.ErrNotRegular
	}
	return fmt.Errorf("the member cannot read the backups: %s", safetext.Escape(s.Message()))
}

// objectStream reads an object from a BackupRead stream.
type objectStream struct {
	stream keelsonv1.Operations_BackupReadClient
	cancel context.CancelFunc
	data   []byte
	err    error
}

func (r *objectStream) receive() {
	chunk, err := r.stream.Recv()
	r.data, r.err = chunk.GetData(), err
	if err != nil && !errors.Is(err, io.EOF) {
		r.err = storeError(err)
	}
}

func (r *objectStream) Read(b []byte) (int, error) {
	for len(r.data) == 0 && r.err == nil {
		r.receive()
	}
	n := copy(b, r.data)
	r.data = r.data[n:]
	return n, r.err
}

func (r *objectStream) Close() error {
	r.cancel()
	return nil
}
