package etcdctl

import (
	"context"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

type putFlags struct {
	lease       string
	prevKV      bool
	ignoreValue bool
	ignoreLease bool
}

func (f *putFlags) register(fs *pflag.FlagSet) {
	fs.StringVar(&f.lease, "lease", "0", "ID of the lease to attach to the key, in hexadecimal")
	fs.BoolVar(&f.prevKV, "prev-kv", false, "return the previous key-value pair")
	fs.BoolVar(&f.ignoreValue, "ignore-value", false, "keep the key's current value")
	fs.BoolVar(&f.ignoreLease, "ignore-lease", false, "keep the key's current lease")
}

func putCommand(c *ctl) *cobra.Command {
	var f putFlags
	cmd := &cobra.Command{
		Use:   "put [options] <key> <value> (or the value on stdin)",
		Short: "Puts the given key into the store",
		Long: `Puts the given key into the store.

If the value begins with '-', put -- before it so that it is not read as a flag:

$ etcdctl put <key> -- <value>

If no value is given on the command line, it is read from stdin, including any
trailing newline.`,
		RunE: c.run(func(cmd *cobra.Command, args []string) error { return c.put(cmd, &f, args) }),
	}
	f.register(cmd.Flags())
	return cmd
}

func (c *ctl) put(cmd *cobra.Command, f *putFlags, args []string) error {
	key, value, opts, err := f.operation(args, c.stdin)
	if err != nil {
		return err
	}
	return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
		resp, err := client.Put(ctx, key, value, opts...)
		return c.show(putResult{(*pb.PutResponse)(resp)}, err)
	})
}

// operation validates the arguments of put, on the command line or inside txn. It reads the value from stdin
// if the arguments do not include one.
func (f *putFlags) operation(args []string, stdin io.Reader) (key, value string, opts []clientv3.OpOption, err error) {
	const usage = "put command needs 1 argument and input from stdin or 2 arguments"
	switch {
	case len(args) == 0:
		return "", "", nil, badArguments(usage)
	case f.ignoreValue && len(args) > 1:
		return "", "", nil, badArguments("put command needs only 1 argument when 'ignore-value' is set")
	case f.ignoreValue:
	case len(args) > 1:
		value = args[1]
	default:
		all, err := io.ReadAll(stdin)
		if err != nil || len(all) == 0 {
			return "", "", nil, badArguments(usage)
		}
		value = string(all)
	}

	lease, err := strconv.ParseInt(f.lease, 16, 64)
	if err != nil {
		return "", "", nil, badArguments("bad lease ID (%w), expecting ID in Hex", err)
	}
	return args[0], value, []clientv3.OpOption{
		clientv3.WithLease(clientv3.LeaseID(lease)), when(f.prevKV, clientv3.WithPrevKV()),
		when(f.ignoreValue, clientv3.WithIgnoreValue()), when(f.ignoreLease, clientv3.WithIgnoreLease()),
	}, nil
}
