package etcdctl

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/usage/report"
)

func (c *ctl) duCommand() *cobra.Command {
	var f report.Flags
	var fresh bool
	cmd := &cobra.Command{
		Use:   "du [options] [prefix]",
		Short: "Shows which keys take the space",
		Long: `Shows which keys take the space, and how much of it is history.

  etcdctl du
  etcdctl du /registry/configmaps/ --sort history
  etcdctl du --by namespace
  etcdctl du app/ --depth 2
  etcdctl du --keys -n 10

LIVE is what the newest versions of the keys take, with their values, HISTORY
what older versions and deletions take until a compaction. Both are bytes in the
files of the member, so together they are its size in use.

One member answers from its index. It reads no value, and also answers when it
is full or has no leader. It needs about a second for a million keys, so there
is no timeout unless --command-timeout is given.`,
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
					return foreign(ctx, client, client.Endpoints()[0], "du", err)
				}
				f.Sort(a)
				return c.out.print(&usageAnswer{a, &f, c.Clock.Now(), c.width()})
			})
		}),
	}
	f.Register(cmd.Flags())
	cmd.Flags().BoolVar(&fresh, "fresh", false, "count again, even if the last count is younger than 10 s")
	return cmd
}

type usageAnswer struct {
	*keelsonv1.UsageResponse
	flags *report.Flags
	now   time.Time
	width int
}

func (a *usageAnswer) value() any { return a.UsageResponse }
func (a *usageAnswer) simple(w *simpleWriter) {
	w.printf("%s", a.flags.Text(a.UsageResponse, a.now, a.width))
}
func (a *usageAnswer) table() (header []string, rows [][]string) {
	return a.flags.Table(a.UsageResponse)
}

func (a *usageAnswer) fields(w *fieldsWriter) {
	w.id("MemberID", a.MemberId)
	report.Fields(a.UsageResponse, w.field)
}
