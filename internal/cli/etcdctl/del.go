package etcdctl

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

type delFlags struct {
	prefix, fromKey bool
	prevKV          bool
	rangeMeant      bool
}

func (f *delFlags) register(fs *pflag.FlagSet) {
	fs.BoolVar(&f.prefix, "prefix", false, "delete the keys with this prefix")
	fs.BoolVar(&f.fromKey, "from-key", false, "delete all keys from this key onward, in byte order")
	fs.BoolVar(&f.prevKV, "prev-kv", false, "return the deleted key-value pairs")
	fs.BoolVar(&f.rangeMeant, "range", false, "delete [key, range_end) without the 2-second safety delay")
}

// rangeDeleteDelay gives the user time to interrupt a range deletion, in case the second argument was meant as
// another key rather than as the end of a range.
const rangeDeleteDelay = 2 * time.Second

func delCommand(c *ctl) *cobra.Command {
	var f delFlags
	cmd := c.command("del [options] <key> [range_end]", "Removes the specified key or range of keys [key, range_end)",
		func(cmd *cobra.Command, args []string) error { return c.del(cmd, &f, args) })
	f.register(cmd.Flags())
	return cmd
}

func (c *ctl) del(cmd *cobra.Command, f *delFlags, args []string) error {
	key, opts, err := c.delOperation(f, args)
	if err != nil {
		return err
	}
	return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
		resp, err := client.Delete(ctx, key, opts...)
		return c.show(delResult{(*pb.DeleteRangeResponse)(resp)}, err)
	})
}

// delOperation validates the arguments of del, on the command line or inside txn. It warns and pauses if a
// range may be unintended.
func (c *ctl) delOperation(f *delFlags, args []string) (key string, opts []clientv3.OpOption, err error) {
	switch {
	case len(args) == 0 || len(args) > 2:
		return "", nil, badArguments("del command needs one argument as key and an optional argument as range_end")
	case f.prefix && f.fromKey:
		return "", nil, bothRanges()
	case len(args) > 1 && (f.prefix || f.fromKey):
		return "", nil, badArguments("too many arguments, only accept one argument when `--prefix` or `--from-key` is set")
	case len(args) > 1:
		opts = append(opts, clientv3.WithRange(args[1]))
		if !f.rangeMeant {
			fmt.Fprintf(
				c.Stderr,
				"Warning: Keys between %q and %q will be deleted. Please interrupt the command within next 2 seconds to "+
					"cancel. You can provide `--range` flag to avoid the delay.\n",
				args[0],
				args[1],
			)
			c.sleep(rangeDeleteDelay)
		}
	}
	return args[0], append(opts, when(f.prefix, clientv3.WithPrefix()), when(f.prevKV, clientv3.WithPrevKV()),
		when(f.fromKey, clientv3.WithFromKey())), nil
}
