package etcdctl

import (
	"context"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func roleCommand(c *ctl) *cobra.Command {
	return group("role <subcommand>", "Role related commands",
		roleAddCommand(c), roleDeleteCommand(c), roleGetCommand(c), roleListCommand(c),
		roleGrantPermissionCommand(c), roleRevokePermissionCommand(c))
}

func roleAddCommand(c *ctl) *cobra.Command {
	return c.accountCommand("add <role name>", "Adds a new role", 1,
		"role add command requires role name as its argument",
		func(ctx context.Context, client *clientv3.Client, args []string) error {
			resp, err := client.RoleAdd(ctx, args[0])
			return c.show(changed((*pb.AuthRoleAddResponse)(resp), "Role %s created", args[0]), err)
		})
}

func roleDeleteCommand(c *ctl) *cobra.Command {
	return c.accountCommand("delete <role name>", "Deletes a role", 1,
		"role delete command requires role name as its argument",
		func(ctx context.Context, client *clientv3.Client, args []string) error {
			resp, err := client.RoleDelete(ctx, args[0])
			return c.show(changed((*pb.AuthRoleDeleteResponse)(resp), "Role %s deleted", args[0]), err)
		})
}

func roleGetCommand(c *ctl) *cobra.Command {
	return c.accountCommand("get <role name>", "Shows a role's permissions", 1,
		"role get command requires role name as its argument",
		func(ctx context.Context, client *clientv3.Client, args []string) error {
			resp, err := client.RoleGet(ctx, args[0])
			return c.show(roleGetResult{name: args[0], resp: (*pb.AuthRoleGetResponse)(resp)}, err)
		})
}

func roleListCommand(c *ctl) *cobra.Command {
	return c.accountCommand("list", "Lists all roles", 0, "role list command requires no arguments",
		func(ctx context.Context, client *clientv3.Client, args []string) error {
			resp, err := client.RoleList(ctx)
			return c.show(roleListResult{(*pb.AuthRoleListResponse)(resp)}, err)
		})
}

func roleGrantPermissionCommand(c *ctl) *cobra.Command {
	var f permissionFlags
	cmd := c.command("grant-permission [flags] <role> <type> <key> [endkey]", "Grants a permission on keys to a role",
		func(cmd *cobra.Command, args []string) error {
			if len(args) < 3 {
				return badArguments("role grant command requires role name, permission type, and key [endkey] as its argument")
			}
			kind, err := clientv3.StrToPermissionType(args[1])
			if err != nil {
				return fail(exitArguments, err)
			}
			key, end, err := f.keys(args[2], args[3:])
			if err != nil {
				return err
			}
			client, err := c.connect(cmd)
			if err != nil {
				return err
			}
			resp, err := client.RoleGrantPermission(context.Background(), args[0], key, end, kind)
			return c.show(changed((*pb.AuthRoleGrantPermissionResponse)(resp), "Role %s updated", args[0]), err)
		})
	f.register(cmd.Flags())
	return cmd
}

func roleRevokePermissionCommand(c *ctl) *cobra.Command {
	var f permissionFlags
	cmd := c.command("revoke-permission [options] <role name> <key> [endkey]", "Revokes a permission on keys from a role",
		func(cmd *cobra.Command, args []string) error {
			if len(args) < 2 {
				return badArguments("role revoke-permission command requires role name and key [endkey] as its argument")
			}
			key, end, err := f.keys(args[1], args[2:])
			if err != nil {
				return err
			}
			client, err := c.connect(cmd)
			if err != nil {
				return err
			}
			resp, err := client.RoleRevokePermission(context.Background(), args[0], key, end)
			return c.show(revokedPermission(args[0], args[1], end, (*pb.AuthRoleRevokePermissionResponse)(resp)), err)
		})
	f.register(cmd.Flags())
	return cmd
}

// permissionFlags are the flags for the keys of a permission.
type permissionFlags struct{ prefix, fromKey bool }

func (f *permissionFlags) register(fs *pflag.FlagSet) {
	fs.BoolVar(&f.prefix, "prefix", false, "apply to all keys with this prefix")
	fs.BoolVar(&f.fromKey, "from-key", false, "apply to all keys from this key onward, in byte order")
}

// openEnd is the range end that means "to the end of the key space".
const openEnd = "\x00"

// keys returns the key range of a permission. The end is empty for a single key. An empty key means the whole key
// space if --prefix or --from-key is set. Otherwise it means the smallest possible key, and any end key is
// ignored.
func (f *permissionFlags) keys(key string, rest []string) (begin, end string, err error) {
	switch {
	case f.prefix && f.fromKey && (key == "" || len(rest) == 0):
		return "", "", badArguments("--from-key and --prefix flags are mutually exclusive")
	case key == "" && (f.prefix || f.fromKey):
		return "\x00", openEnd, nil
	case key == "":
		return "\x00", "", nil
	case len(rest) > 0 && f.prefix:
		return "", "", badArguments("unexpected endkey argument with --prefix flag")
	case len(rest) > 0 && f.fromKey:
		return "", "", badArguments("unexpected endkey argument with --from-key flag")
	case len(rest) > 0:
		return key, rest[0], nil
	case f.prefix:
		return key, clientv3.GetPrefixRangeEnd(key), nil
	case f.fromKey:
		return key, openEnd, nil
	}
	return key, "", nil
}
