package etcdctl

import (
	"context"

	"github.com/spf13/cobra"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func downgradeCommand(c *ctl) *cobra.Command {
	validate := c.downgradeTo("validate", "Checks whether the cluster can be downgraded", clientv3.DowngradeValidate)
	enable := c.downgradeTo("enable", "Starts a downgrade, so that older members can join", clientv3.DowngradeEnable)
	cancel := c.command("cancel", "Cancels the downgrade in progress", func(cmd *cobra.Command, _ []string) error {
		return c.downgrade(cmd, "cancel", clientv3.DowngradeCancel, "")
	})
	return group("downgrade <subcommand>", "Downgrade related commands", validate, enable, cancel)
}

func (c *ctl) downgradeTo(name, short string, action clientv3.DowngradeAction) *cobra.Command {
	return c.command(name+" <TARGET_VERSION>", short, func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < 1:
			return badArguments("TARGET_VERSION not provided")
		case len(args) > 1:
			return badArguments("too many arguments")
		case args[0] == "":
			return badArguments("target version not provided")
		}
		return c.downgrade(cmd, name, action, args[0])
	})
}

func (c *ctl) downgrade(cmd *cobra.Command, name string, action clientv3.DowngradeAction, target string) error {
	return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
		resp, err := client.Downgrade(ctx, action, target)
		return c.show(downgradeResult{done: name, resp: (*pb.DowngradeResponse)(resp)}, err)
	})
}

type downgradeResult struct {
	done string // "validate"
	resp *pb.DowngradeResponse
}

func (a downgradeResult) value() any { return a.resp }

func (a downgradeResult) simple(w *simpleWriter) {
	w.printf("Downgrade %s success, cluster version %s\n", a.done, a.resp.Version)
}
