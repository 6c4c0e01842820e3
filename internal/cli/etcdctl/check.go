package etcdctl

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func checkCommand(c *ctl) *cobra.Command {
	return group(
		"check <subcommand>",
		"Runs load tests against the cluster",
		checkPerfCommand(c),
		checkDatascaleCommand(c),
	)
}

type checkFlags struct {
	load        string
	prefix      string
	autoCompact bool
	autoDefrag  bool
}

func (f *checkFlags) register(cmd *cobra.Command, fs *pflag.FlagSet, prefix string) {
	fs.StringVar(&f.load, "load", "s", "workload size: s (small), m (medium), l (large) or xl (xLarge)")
	fs.StringVar(&f.prefix, "prefix", prefix, "prefix for the test keys, which are deleted afterwards")
	fs.BoolVar(&f.autoCompact, "auto-compact", false, "compact to the latest revision after the test")
	fs.BoolVar(&f.autoDefrag, "auto-defrag", false, "defragment the endpoints after the test")
	must(cmd.RegisterFlagCompletionFunc("load", fixedValues("small", "medium", "large", "xLarge")))
}

// loadCommand returns a check subcommand that writes keys. The prefix argument is the default for --prefix.
func (c *ctl) loadCommand(
	use, short, prefix string,
	check func(cmd *cobra.Command, f *checkFlags, loadName string) error,
) *cobra.Command {
	var f checkFlags
	cmd := c.command(use, short, func(cmd *cobra.Command, _ []string) error {
		name, err := f.loadName()
		if err != nil {
			return err
		}
		return check(cmd, &f, name)
	})
	f.register(cmd, cmd.Flags(), prefix)
	return cmd
}

// loadName returns the short name of --load.
func (f *checkFlags) loadName() (string, error) {
	switch f.load {
	case "s", "small":
		return "s", nil
	case "m", "medium":
		return "m", nil
	case "l", "large":
		return "l", nil
	case "xl", "xLarge":
		return "xl", nil
	}
	return "", failf(exitUnsupported, "unknown load option %s", f.load)
}

// connectMany returns n clients with separate connections.
func (c *ctl) connectMany(cmd *cobra.Command, n int) ([]*clientv3.Client, clientv3.Config, error) {
	cfg, err := c.configure(cmd)
	if err != nil {
		return nil, cfg, err
	}
	clients := make([]*clientv3.Client, n)
	for i := range clients {
		if clients[i], err = c.open(cfg); err != nil {
			return nil, cfg, err
		}
	}
	return clients, cfg, nil
}

// prefixInUse reports whether there are keys that the check would delete.
func prefixInUse(ctx context.Context, client *clientv3.Client, prefix string) (bool, error) {
	resp, err := client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(1))
	if err != nil {
		return false, err
	}
	return len(resp.Kvs) > 0, nil
}

// checkStepLimit is the timeout for each step of the cleanup.
const checkStepLimit = 30 * time.Second

func (c *ctl) checkCompact(client *clientv3.Client, revision int64) error {
	fmt.Fprintf(c.Stdout, "Compacting with revision %d\n", revision)
	ctx, cancel := context.WithTimeout(context.Background(), checkStepLimit)
	defer cancel()
	if _, err := client.Compact(ctx, revision, clientv3.WithCompactPhysical()); err != nil {
		return err
	}
	fmt.Fprintf(c.Stdout, "Compacted with revision %d\n", revision)
	return nil
}

func (c *ctl) checkDefragment(client *clientv3.Client) error {
	for _, endpoint := range client.Endpoints() {
		fmt.Fprintf(c.Stdout, "Defragmenting %q\n", endpoint)
		ctx, cancel := context.WithTimeout(context.Background(), checkStepLimit)
		_, err := client.Defragment(ctx, endpoint)
		cancel()
		if err != nil {
			return err
		}
		fmt.Fprintf(c.Stdout, "Defragmented %q\n", endpoint)
	}
	return nil
}
