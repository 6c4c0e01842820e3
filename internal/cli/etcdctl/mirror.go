package etcdctl

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

type mirrorFlags struct {
	prefix         string
	destPrefix     string
	noDestPrefix   bool
	rev            int64
	maxTxnOps      uint
	tls            tlsSettings
	user, password string
}

func (f *mirrorFlags) register(fs *pflag.FlagSet) {
	fs.StringVar(&f.prefix, "prefix", "", "mirror the keys with this prefix")
	fs.Int64Var(
		&f.rev,
		"rev",
		0,
		"mirror only the changes from this revision onward (0 or 1 copies all existing keys first)",
	)
	fs.UintVar(&f.maxTxnOps, "max-txn-ops", 128, "maximum number of operations per transaction at the destination")
	fs.StringVar(&f.destPrefix, "dest-prefix", "", "prefix that replaces --prefix at the destination")
	fs.BoolVar(&f.noDestPrefix, "no-dest-prefix", false, "strip --prefix from the keys at the destination")
	fs.StringVar(&f.tls.cert, "dest-cert", "", "client certificate file for the destination")
	fs.StringVar(&f.tls.key, "dest-key", "", "client key file for the destination")
	fs.StringVar(&f.tls.caCert, "dest-cacert", "", "CA bundle for verifying the destination's certificates")
	fs.BoolVar(
		&f.tls.insecureTransport,
		"dest-insecure-transport",
		true,
		"connect to the destination without TLS unless an https endpoint or a TLS flag requires it",
	)
	fs.StringVar(
		&f.user,
		"dest-user",
		"",
		"name[:password] for the destination cluster (prompts if the password is omitted)",
	)
	fs.StringVar(&f.password, "dest-password", "", "password for the destination (if set, --dest-user must not "+
		"include one)")
}

func makeMirrorCommand(c *ctl) *cobra.Command {
	var f mirrorFlags
	cmd := &cobra.Command{
		Use:   "make-mirror [options] <destination>",
		Short: "Mirrors keys to another cluster",
		Long: `Copies this cluster's keys to the destination endpoint, and then replicates
every change until interrupted. Leases are not copied. Every 30 seconds, prints
the number of keys written so far.`,
		RunE: c.run(func(cmd *cobra.Command, args []string) error { return c.makeMirror(cmd, &f, args) }),
	}
	f.register(cmd.Flags())
	return cmd
}

func (c *ctl) makeMirror(cmd *cobra.Command, f *mirrorFlags, args []string) error {
	if len(args) != 1 {
		return badArguments("make-mirror takes one destination argument")
	}
	if f.destPrefix != "" && f.noDestPrefix {
		return badArguments("`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one")
	}
	user, password, err := c.login(f.user, f.password, "Destination Password: ")
	if err != nil {
		return err
	}
	source, err := c.configure(cmd)
	if err != nil {
		return err
	}
	dest := source
	dest.Endpoints, dest.Username, dest.Password, dest.Token = args, user, password, ""
	if dest.TLS, err = f.tls.config(); err != nil {
		return fail(exitArguments, err)
	}

	to, err := c.open(dest)
	if err != nil {
		return err
	}
	from, err := c.open(source)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	m := mirror{from: from, to: to, flags: f}
	go c.reportMirrored(ctx, &m.written)
	return m.run(ctx)
}

const mirrorReportEvery = 30 * time.Second

// reportMirrored periodically prints the number of mirrored keys until ctx is done.
func (c *ctl) reportMirrored(ctx context.Context, written *atomic.Int64) {
	ticker := c.Clock.NewTicker(mirrorReportEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C():
			fmt.Fprintln(c.Stdout, written.Load())
		case <-ctx.Done():
			return
		}
	}
}

// mirror copies keys from one cluster to another.
type mirror struct {
	from, to   *clientv3.Client
	flags      *mirrorFlags
	destPrefix string       // replaces flags.prefix
	written    atomic.Int64 // keys put or deleted in the destination
}

// run copies the keys at one revision and then follows the changes. It returns only with an error.
func (m *mirror) run(ctx context.Context) error {
	m.destPrefix = m.flags.destPrefix
	base := m.flags.rev - 1
	if base <= 0 {
		// Like etcd's etcdctl, apply this default only when copying. With --rev and no --dest-prefix, keys therefore
		// lose their prefix.
		if m.destPrefix == "" && !m.flags.noDestPrefix {
			m.destPrefix = m.flags.prefix
		}
		var err error
		if base, err = m.copy(ctx); err != nil {
			return err
		}
	}
	return m.follow(ctx, base+1)
}

// mirrorPageKeys is the number of keys to read at a time during the initial copy.
const mirrorPageKeys = 1000

// copy writes all keys of the newest revision to the destination, page by page, and returns the
// revision.
func (m *mirror) copy(ctx context.Context) (revision int64, err error) {
	key, end := m.flags.prefix, clientv3.GetPrefixRangeEnd(m.flags.prefix)
	if key == "" {
		key = "\x00" // the range of the empty prefix ends at the end of the key space
	}
	for {
		page, err := m.from.Get(
			ctx,
			key,
			clientv3.WithRange(end),
			clientv3.WithRev(revision),
			clientv3.WithLimit(mirrorPageKeys),
			clientv3.WithSort(clientv3.SortByKey, clientv3.SortAscend),
		)
		if err != nil {
			return 0, err
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		for _, kv := range page.Kvs {
			if _, err := m.to.Put(ctx, m.rename(kv.Key), string(kv.Value)); err != nil {
				return 0, err
			}
			m.written.Add(1)
		}
		if !page.More || len(page.Kvs) == 0 {
			return revision, nil
		}
		key = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

// follow replicates all changes, starting at the given revision.
func (m *mirror) follow(ctx context.Context, from int64) error {
	events := m.from.Watch(ctx, m.flags.prefix, clientv3.WithPrefix(), clientv3.WithRev(from))
	for resp := range events {
		if resp.CompactRevision != 0 {
			return rpctypes.ErrCompacted
		}
		if err := resp.Err(); err != nil {
			return err
		}
		if err := m.repeat(ctx, resp.Events); err != nil {
			return err
		}
	}
	return failf(exitError, "the watch of the source has ended")
}

// repeat applies the events of each revision to the destination as one transaction, or as several
// transactions if the destination's limit requires it.
func (m *mirror) repeat(ctx context.Context, events []*mvccpb.Event) error {
	var ops []clientv3.Op
	flush := func() error {
		if len(ops) == 0 {
			return nil
		}
		if _, err := m.to.Txn(ctx).Then(ops...).Commit(); err != nil {
			return err
		}
		m.written.Add(int64(len(ops)))
		ops = nil // a retry or a log may still use the request
		return nil
	}
	var revision int64
	for _, ev := range events {
		if ev.Kv.ModRevision != revision || len(ops) == int(m.flags.maxTxnOps) {
			if err := flush(); err != nil {
				return err
			}
		}
		revision = ev.Kv.ModRevision
		if ev.Type == mvccpb.Event_DELETE {
			ops = append(ops, clientv3.OpDelete(m.rename(ev.Kv.Key)))
		} else {
			ops = append(ops, clientv3.OpPut(m.rename(ev.Kv.Key), string(ev.Kv.Value)))
		}
	}
	return flush()
}

func (m *mirror) rename(key []byte) string {
	return m.destPrefix + strings.TrimPrefix(string(key), m.flags.prefix)
}
