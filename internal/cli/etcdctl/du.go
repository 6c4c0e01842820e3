package etcdctl

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/usage/report"
)

func duCommand(c *ctl) *cobra.Command {
	var f report.Flags
	var fresh bool
	cmd := &cobra.Command{
		Use:   "du [options] [prefix]",
		Short: "Shows which keys use the most space",
		Long: `Shows which keys use the most space, and how much of that space is history.

  etcdctl du
  etcdctl du /registry/configmaps/ --sort history
  etcdctl du --by namespace
  etcdctl du app/ --depth 2
  etcdctl du --keys -n 10

LIVE is the space used by the current versions of the keys and their values.
HISTORY is the space used by older versions and deletions, which a compaction
frees. Both count bytes on disk, so they add up to the member's dbSizeInUse.

A single member computes the report from its index without reading any values,
so du works even if the member is out of space or has no leader. It takes about
a second per million keys, and has no timeout unless --command-timeout is set.`,
		RunE: c.run(func(cmd *cobra.Command, args []string) error {
			prefix := ""
			if len(args) > 1 {
				return badArguments("du needs one prefix or none")
			} else if len(args) == 1 {
				prefix = args[0]
			}
			r, err := f.Request(prefix)
			if err != nil {
				return badArguments("%v", err)
			}
			r.Fresh = fresh
			client, err := c.connect(cmd)
			if err != nil {
				return err
			}
			ctx, cancel := c.limitedByFlag(cmd)
			defer cancel()
			a, err := fetchUsage(ctx, c, client, r)
			if err != nil {
				return err
			}
			f.Sort(a)
			return c.out.print(&usageResult{a, &f, c.Clock.Now(), c.width(), c.height()})
		}),
	}
	f.Register(cmd.Flags())
	cmd.Flags().BoolVar(&fresh, "fresh", false, "recount even if the cached result is less than 10 seconds old")
	return cmd
}

// fetchUsage gets the report from any member that responds. If that member runs etcd, as some do during a migration,
// it tries each endpoint in turn.
func fetchUsage(
	ctx context.Context,
	c *ctl,
	client *clientv3.Client,
	r *keelsonv1.UsageRequest,
) (*keelsonv1.UsageResponse, error) {
	var from peer.Peer
	a, err := operationsOf(client).Usage(ctx, r, grpc.Peer(&from))
	endpoints := client.Endpoints()
	switch {
	case err == nil:
		return a, nil
	case isUnimplemented(err):
	case len(endpoints) == 1:
		return nil, endpointError(ctx, client, endpoints[0], "du", err)
	case from.Addr != nil:
		return nil, endpointError(ctx, client, from.Addr.String(), "du", err)
	default:
		return nil, err // no member was reached
	}
	var failures []error
	err = c.firstMember(endpoints, func(limited context.Context, member *clientv3.Client) error {
		var err error
		a, err = operationsOf(member).Usage(ctx, r)
		if err != nil {
			failures = append(failures, endpointError(limited, member, member.Endpoints()[0], "du", err))
		}
		return err
	})
	if err != nil && len(failures) > 0 {
		return nil, errors.Join(failures...)
	}
	return a, err
}

type usageResult struct {
	*keelsonv1.UsageResponse
	flags *report.Flags
	now   time.Time

	width, height int
}

func (a *usageResult) value() any { return a.UsageResponse }
func (a *usageResult) simple(w *simpleWriter) {
	w.printf("%s", a.flags.Text(a.UsageResponse, a.now, a.width, a.height))
}
func (a *usageResult) table() (header []string, rows [][]string) {
	return a.flags.Table(a.UsageResponse)
}

func (a *usageResult) fields(w *fieldsWriter) {
	w.id("MemberID", a.MemberId)
	report.Fields(a.UsageResponse, w.field)
}
