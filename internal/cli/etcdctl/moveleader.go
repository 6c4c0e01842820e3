package etcdctl

import (
	"context"

	"github.com/spf13/cobra"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func moveLeaderCommand(c *ctl) *cobra.Command {
	cmd := c.command("move-leader <name or ID>", "Transfers leadership to another cluster member",
		func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return badArguments("move-leader command needs 1 argument")
			}
			cfg, err := c.configure(cmd)
			if err != nil {
				return err
			}
			return c.moveLeader(cfg, args[0])
		})
	cmd.ValidArgsFunction = completeMembers(c, isVoter)
	return cmd
}

// moveLeader finds the leader among the endpoints, because only the leader accepts the request.
func (c *ctl) moveLeader(cfg clientv3.Config, member string) error {
	if len(cfg.Endpoints) == 0 {
		return fail(exitConnection, clientv3.ErrNoAvailableEndpoints)
	}
	ctx, cancel := c.limited()
	defer cancel()
	for _, endpoint := range cfg.Endpoints {
		client, err := atEndpoint(cfg, endpoint)
		if err != nil {
			return err
		}
		c.closers = append(c.closers, func() { client.Close() })
		status, err := client.Status(ctx, endpoint)
		if err != nil {
			return err
		}
		if status.Header.GetMemberId() != status.Leader {
			continue
		}
		target, err := resolveMember(ctx, client, member)
		if err != nil {
			return err
		}
		return c.moveLeaderFrom(ctx, client, status.Leader, target)
	}
	return badArguments("no leader endpoint given at %v", cfg.Endpoints)
}

func (c *ctl) moveLeaderFrom(ctx context.Context, client *clientv3.Client, leader, target uint64) error {
	resp, err := client.MoveLeader(ctx, target)
	if err != nil {
		return err
	}
	return c.out.print(moveLeaderResult{from: leader, to: target, resp: resp})
}

type moveLeaderResult struct {
	from, to uint64
	resp     *clientv3.MoveLeaderResponse
}

func (a moveLeaderResult) value() any { return (*pb.MoveLeaderResponse)(a.resp) }

func (a moveLeaderResult) simple(w *simpleWriter) {
	w.printf("Leadership transferred from %x to %x\n", a.from, a.to)
}
