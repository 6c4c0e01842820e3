package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func txnCommand(c *ctl) *cobra.Command {
	var interactive bool
	cmd := &cobra.Command{
		Use:   "txn [options]",
		Short: "Runs the requests read from stdin as one transaction",
		Long: `Reads a transaction from stdin as three lists: the comparisons, the requests to
run if they all succeed, and the requests to run otherwise. Each list has one
item per line and ends with an empty line. For example:

mod("key1") > "0"

put key1 "overwrote-key1"

put key1 "created-key1"
put key2 "some extra key"

Targets: ver (version), c (create), m (mod), val (value). Operators: = != < >.`,
		RunE: c.run(func(cmd *cobra.Command, args []string) error {
			if len(args) != 0 {
				return badArguments("txn command does not accept argument")
			}
			return c.txn(cmd, interactive)
		}),
	}
	cmd.Flags().BoolVarP(&interactive, "interactive", "i", false, "prompt for each list")
	return cmd
}

func (c *ctl) txn(cmd *cobra.Command, interactive bool) error {
	client, err := c.connect(cmd)
	if err != nil {
		return err
	}
	prompt := func(text string) {
		if interactive {
			fmt.Fprintln(c.Stdout, text)
		}
	}
	prompt("compares:")
	var compares []clientv3.Cmp
	if err := c.readSection(func(line string) error {
		cmp, err := parseCompare(line)
		compares = append(compares, cmp)
		return err
	}); err != nil {
		return err
	}
	prompt("success requests (get, put, del):")
	success, err := c.readOperations()
	if err != nil {
		return err
	}
	prompt("failure requests (get, put, del):")
	failure, err := c.readOperations()
	if err != nil {
		return err
	}

	resp, err := client.Txn(context.Background()).If(compares...).Then(success...).Else(failure...).Commit()
	return c.show(txnResult{(*pb.TxnResponse)(resp)}, err)
}

// readSection calls the given function for each line of one section of a transaction, up to the next empty line.
func (c *ctl) readSection(use func(line string) error) error {
	for {
		line, err := c.stdin.ReadString('\n')
		if err != nil {
			return fail(exitInput, err)
		}
		line = strings.TrimSpace(line)
		if line == "" {
			return nil
		}
		if err := use(line); err != nil {
			return err
		}
	}
}

func (c *ctl) readOperations() (ops []clientv3.Op, err error) {
	err = c.readSection(func(line string) error {
		op, err := c.parseOperation(line)
		ops = append(ops, op)
		return err
	})
	return ops, err
}

// parseOperation parses one put, get or del line of a transaction. It uses a separate cobra command tree, so
// that abbreviations, flags and defaults work as they do on the command line.
func (c *ctl) parseOperation(line string) (clientv3.Op, error) {
	tokens, err := splitWords(line)
	if err != nil {
		return clientv3.Op{}, fail(exitInput, err)
	}
	if len(tokens) < 2 {
		return clientv3.Op{}, failf(exitInput, "invalid txn compare request: %s", line)
	}
	var op *clientv3.Op
	tree := c.operationCommands(func(parsed clientv3.Op) { op = &parsed })
	tree.SetArgs(tokens)
	err = tree.Execute()
	var f *failure
	if errors.As(err, &f) {
		return clientv3.Op{}, f
	}
	if err != nil || op == nil { // op is nil after --help
		return clientv3.Op{}, failf(exitInput, "invalid txn request: %s", line)
	}
	return *op, nil
}

func (c *ctl) operationCommands(found func(clientv3.Op)) *cobra.Command {
	var get getFlags
	var put putFlags
	var del delFlags
	getCmd := &cobra.Command{Use: "get", RunE: func(_ *cobra.Command, args []string) error {
		key, opts, err := get.operation(args)
		if err == nil {
			found(clientv3.OpGet(key, opts...))
		}
		return err
	}}
	get.register(getCmd.Flags())
	putCmd := &cobra.Command{Use: "put", RunE: func(_ *cobra.Command, args []string) error {
		key, value, opts, err := put.operation(args, strings.NewReader("")) // stdin holds the transaction
		if err == nil {
			found(clientv3.OpPut(key, value, opts...))
		}
		return err
	}}
	put.register(putCmd.Flags())
	delCmd := &cobra.Command{Use: "del", RunE: func(_ *cobra.Command, args []string) error {
		key, opts, err := c.delOperation(&del, args)
		if err == nil {
			found(clientv3.OpDelete(key, opts...))
		}
		return err
	}}
	del.register(delCmd.Flags())

	tree := &cobra.Command{Use: "txn", SilenceErrors: true, SilenceUsage: true}
	tree.CompletionOptions.DisableDefaultCmd = true
	tree.SetHelpCommand(&cobra.Command{Hidden: true})
	tree.SetOut(io.Discard) // help inside a transaction
	tree.SetErr(io.Discard)
	tree.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		fmt.Fprintln(c.Stderr, cmd.UsageString())
		return err
	})
	tree.AddCommand(getCmd, putCmd, delCmd)
	return tree
}
