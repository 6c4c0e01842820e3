package etcdctl

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func leaseCommand(c *ctl) *cobra.Command {
	return group("lease <subcommand>", "Lease related commands",
		leaseGrantCommand(c), leaseRevokeCommand(c), leaseTimeToLiveCommand(c),
		leaseListCommand(c), leaseKeepAliveCommand(c))
}

func leaseGrantCommand(c *ctl) *cobra.Command {
	return c.command("grant <ttl>", "Creates a lease", func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 {
			return badArguments("lease grant command needs TTL argument")
		}
		ttl, err := strconv.ParseInt(args[0], 10, 64)
		if err != nil {
			return badArguments("bad TTL (%w)", err)
		}
		return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
			resp, err := client.Grant(ctx, ttl)
			if err != nil {
				return fmt.Errorf("failed to grant lease (%w)", err)
			}
			return c.out.print(leaseGrantResult{resp})
		})
	})
}

func leaseRevokeCommand(c *ctl) *cobra.Command {
	return c.command("revoke <leaseID>", "Revokes a lease", func(cmd *cobra.Command, args []string) error {
		id, err := leaseID(args, "lease revoke command needs 1 argument")
		if err != nil {
			return err
		}
		return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
			resp, err := client.Revoke(ctx, id)
			if err != nil {
				return fmt.Errorf("failed to revoke lease (%w)", err)
			}
			return c.out.print(leaseRevokeResult{id: id, resp: resp})
		})
	})
}

func leaseTimeToLiveCommand(c *ctl) *cobra.Command {
	var keys bool
	cmd := c.command(
		"timetolive <leaseID> [options]",
		"Shows a lease's remaining time to live",
		func(cmd *cobra.Command, args []string) error {
			id, err := leaseID(args, "lease timetolive command needs lease ID as argument")
			if err != nil {
				return err
			}
			client, err := c.connect(cmd)
			if err != nil {
				return err
			}
			var opts []clientv3.LeaseOption
			if keys {
				opts = append(opts, clientv3.WithAttachedKeys())
			}
			resp, err := client.TimeToLive(context.Background(), id, opts...)
			if err != nil {
				return fail(exitConnection, err)
			}
			return c.out.print(leaseTimeToLiveResult{resp: resp, keys: keys})
		},
	)
	cmd.Flags().BoolVar(&keys, "keys", false, "show the keys attached to the lease")
	return cmd
}

func leaseListCommand(c *ctl) *cobra.Command {
	return c.command("list", "Lists all active leases", func(cmd *cobra.Command, _ []string) error {
		client, err := c.connect(cmd)
		if err != nil {
			return err
		}
		resp, err := client.Leases(context.Background())
		if err != nil {
			return fail(exitConnection, err)
		}
		return c.out.print(leaseListResult{resp})
	})
}

func leaseKeepAliveCommand(c *ctl) *cobra.Command {
	var once bool
	cmd := c.command(
		"keep-alive [options] <leaseID>",
		"Keeps a lease alive by renewing it",
		func(cmd *cobra.Command, args []string) error {
			id, err := leaseID(args, "lease keep-alive command needs lease ID as argument")
			if err != nil {
				return err
			}
			client, err := c.connect(cmd)
			if err != nil {
				return err
			}
			if once {
				resp, err := client.KeepAliveOnce(context.Background(), id)
				if err != nil {
					return fail(exitConnection, err)
				}
				return c.out.print(leaseKeepAliveResult{resp})
			}
			return c.keepAlive(client, id)
		},
	)
	cmd.Flags().BoolVar(&once, "once", false, "renew once and exit")
	return cmd
}

// keepAlive renews a lease until it expires or is revoked. Neither outcome is treated as an error.
func (c *ctl) keepAlive(client *clientv3.Client, id clientv3.LeaseID) error {
	renewals, err := client.KeepAlive(context.Background(), id)
	if err != nil {
		return fail(exitConnection, err)
	}
	for resp := range renewals {
		if err := c.out.print(leaseKeepAliveResult{resp}); err != nil {
			return err
		}
	}
	if c.globals.writeOut == "simple" {
		fmt.Fprintf(c.Stdout, "lease %016x expired or revoked.\n", int64(id))
	}
	return nil
}

// leaseID parses the only argument as a lease ID. wrongCount is the error message to use if there is not
// exactly one argument.
func leaseID(args []string, wrongCount string) (clientv3.LeaseID, error) {
	if len(args) != 1 {
		return 0, badArguments("%s", wrongCount)
	}
	id, err := strconv.ParseInt(args[0], 16, 64)
	if err != nil {
		return 0, badArguments("bad lease ID arg (%w), expecting ID in Hex", err)
	}
	return clientv3.LeaseID(id), nil
}
