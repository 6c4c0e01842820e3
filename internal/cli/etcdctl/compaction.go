package etcdctl

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func compactionCommand(c *ctl) *cobra.Command {
	var physical bool
	cmd := c.command(
		"compaction [options] <revision>",
		"Compacts the event history",
		func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return badArguments("compaction command needs 1 argument, the revision. The latest is\n" +
					`  etcdctl endpoint status -w fields | awk '/"Revision"/ {print $3; exit}'`)
			}
			revision, err := strconv.ParseInt(args[0], 10, 64)
			if err != nil {
				return err
			}
			var opts []clientv3.CompactOption
			if physical {
				opts = append(opts, clientv3.WithCompactPhysical())
			}
			return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
				if _, err := client.Compact(ctx, revision, opts...); err != nil {
					return err
				}
				_, err := fmt.Fprintf(c.Stdout, "compacted revision %d\n", revision)
				return err
			})
		},
	)
	cmd.Flags().BoolVar(&physical, "physical", false, "wait until the revisions are removed from storage")
	return cmd
}
