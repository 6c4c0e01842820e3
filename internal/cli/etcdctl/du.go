package etcdctl

import (
	"context"
	"time"

	"github.com/spf13/cobra"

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
			return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
				counting, cancel := c.limitedByFlag(cmd)
				defer cancel()
				a, err := keelsonv1.NewOperationsClient(client.ActiveConnection()).Usage(counting, r)
				if err != nil {
					return endpointError(ctx, client, client.Endpoints()[0], "du", err)
				}
				f.Sort(a)
				return c.out.print(&usageResult{a, &f, c.Clock.Now(), c.width()})
			})
		}),
	}
	f.Register(cmd.Flags())
	cmd.Flags().BoolVar(&fresh, "fresh", false, "recount even if the cached result is less than 10 seconds old")
	return cmd
}

type usageResult struct {
	*keelsonv1.UsageResponse
	flags *report.Flags
	now   time.Time
	width int
}

func (a *usageResult) value() any { return a.UsageResponse }
func (a *usageResult) simple(w *simpleWriter) {
	w.printf("%s", a.flags.Text(a.UsageResponse, a.now, a.width))
}
func (a *usageResult) table() (header []string, rows [][]string) {
	return a.flags.Table(a.UsageResponse)
}

func (a *usageResult) fields(w *fieldsWriter) {
	w.id("MemberID", a.MemberId)
	report.Fields(a.UsageResponse, w.field)
}
