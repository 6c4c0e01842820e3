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

func userCommand(c *ctl) *cobra.Command {
	return group("user <subcommand>", "User related commands",
		userAddCommand(c), userDeleteCommand(c), userGetCommand(c), userListCommand(c),
		userPasswdCommand(c), userGrantRoleCommand(c), userRevokeRoleCommand(c))
}

// accountCommand returns a user or role command that takes exactly the given number of arguments. As in etcd's
// etcdctl, the command has no timeout, because a script that adds users may start before its cluster is up.
func (c *ctl) accountCommand(use, short string, count int, wrongCount string,
	call func(ctx context.Context, client *clientv3.Client, args []string) error) *cobra.Command {
	return c.command(use, short, func(cmd *cobra.Command, args []string) error {
		if len(args) != count {
			return badArguments("%s", wrongCount)
		}
		client, err := c.connect(cmd)
		if err != nil {
			return err
		}
		return call(context.Background(), client, args)
	})
}

type userAddFlags struct {
	password    string
	noPassword  bool
	interactive bool
}

func userAddCommand(c *ctl) *cobra.Command {
	var f userAddFlags
	cmd := c.command(
		"add <user name or user:password> [options]",
		"Adds a new user",
		func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return badArguments("user add command requires user name as its argument")
			}
			name, password, err := c.newUser(args[0], &f)
			if err != nil {
				return err
			}
			client, err := c.connect(cmd)
			if err != nil {
				return err
			}
			resp, err := client.UserAddWithOptions(context.Background(), name, password,
				&clientv3.UserAddOptions{NoPassword: f.noPassword})
			return c.show(changed((*pb.AuthUserAddResponse)(resp), "User %s created", name), err)
		},
	)
	cmd.Flags().BoolVar(&f.interactive, "interactive", true, "prompt for the password; if false, read it from stdin")
	cmd.Flags().StringVar(&f.password, "new-user-password", "", "password of the new user")
	cmd.Flags().BoolVar(&f.noPassword, "no-password", false, "create a user without a password, who can "+
		"authenticate only with a certificate")
	return cmd
}

// newUser returns the name and password of a new user. arg is split at its first colon, unless --no-password
// or --new-user-password is set.
func (c *ctl) newUser(arg string, f *userAddFlags) (name, password string, err error) {
	if f.noPassword {
		return arg, "", nil
	}
	if f.password != "" {
		return arg, f.password, nil
	}
	name, password, found := strings.Cut(arg, ":")
	if found && name == "" {
		return "", "", badArguments("empty user name is not allowed")
	}
	if !found {
		password, err = c.newPassword(name, f.interactive)
	}
	return name, password, err
}

// newPassword prompts for a password twice, or reads the first word of the next line of stdin,
// which may be empty.
func (c *ctl) newPassword(name string, interactive bool) (string, error) {
	if !interactive {
		line, err := c.stdin.ReadString('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return "", askingFailed(err)
		}
		if words := strings.Fields(line); len(words) > 0 {
			return words[0], nil
		}
		return "", nil
	}
	first, err := c.askPassword(fmt.Sprintf("Password of %s: ", name))
	if err != nil {
		return "", askingFailed(err)
	}
	if first == "" {
		return "", badArguments("empty password")
	}
	second, err := c.askPassword(fmt.Sprintf("Type password of %s again for confirmation: ", name))
	if err != nil {
		return "", askingFailed(err)
	}
	if first != second {
		return "", badArguments("given passwords are different")
	}
	return first, nil
}

func userDeleteCommand(c *ctl) *cobra.Command {
	return c.accountCommand("delete <user name>", "Deletes a user", 1,
		"user delete command requires user name as its argument",
		func(ctx context.Context, client *clientv3.Client, args []string) error {
			resp, err := client.UserDelete(ctx, args[0])
			return c.show(changed((*pb.AuthUserDeleteResponse)(resp), "User %s deleted", args[0]), err)
		})
}

func userGetCommand(c *ctl) *cobra.Command {
	var detail bool
	cmd := c.accountCommand("get <user name> [options]", "Shows a user's roles", 1,
		"user get command requires user name as its argument",
		func(ctx context.Context, client *clientv3.Client, args []string) error {
			resp, err := client.UserGet(ctx, args[0])
			if err == nil && detail {
				return c.showRolesOf(client, args[0], resp.Roles)
			}
			return c.show(userGetResult{name: args[0], resp: (*pb.AuthUserGetResponse)(resp)}, err)
		})
	cmd.Flags().BoolVar(&detail, "detail", false, "also show the permissions of each role")
	return cmd
}

// showRolesOf prints the permissions of a user's roles. The heading is always plain text, while the roles use
// the selected output format.
func (c *ctl) showRolesOf(client *clientv3.Client, user string, roles []string) error {
	fmt.Fprintf(c.Stdout, "User: %s\n", user)
	for _, role := range roles {
		fmt.Fprintln(c.Stdout)
		resp, err := client.RoleGet(context.Background(), role)
		if err != nil {
			return err
		}
		if err := c.out.print(roleGetResult{name: role, resp: (*pb.AuthRoleGetResponse)(resp)}); err != nil {
			return err
		}
	}
	return nil
}

func userListCommand(c *ctl) *cobra.Command {
	return c.accountCommand("list", "Lists all users", 0, "user list command requires no arguments",
		func(ctx context.Context, client *clientv3.Client, args []string) error {
			resp, err := client.UserList(ctx)
			return c.show(userListResult{(*pb.AuthUserListResponse)(resp)}, err)
		})
}

func userPasswdCommand(c *ctl) *cobra.Command {
	var interactive bool
	cmd := c.command("passwd <user name> [options]", "Changes the password of a user",
		func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return badArguments("user passwd command requires user name as its argument")
			}
			password, err := c.newPassword(args[0], interactive)
			if err != nil {
				return err
			}
			client, err := c.connect(cmd)
			if err != nil {
				return err
			}
			resp, err := client.UserChangePassword(context.Background(), args[0], password)
			return c.show(changed((*pb.AuthUserChangePasswordResponse)(resp), "Password updated"), err)
		})
	cmd.Flags().BoolVar(&interactive, "interactive", true, "prompt for the password; if false, read it from stdin")
	return cmd
}

func userGrantRoleCommand(c *ctl) *cobra.Command {
	return c.accountCommand("grant-role <user name> <role name>", "Grants a role to a user", 2,
		"user grant command requires user name and role name as its argument",
		func(ctx context.Context, client *clientv3.Client, args []string) error {
			resp, err := client.UserGrantRole(ctx, args[0], args[1])
			return c.show(changed((*pb.AuthUserGrantRoleResponse)(resp),
				"Role %s is granted to user %s", args[1], args[0]), err)
		})
}

func userRevokeRoleCommand(c *ctl) *cobra.Command {
	return c.accountCommand("revoke-role <user name> <role name>", "Revokes a role from a user", 2,
		"user revoke-role requires user name and role name as its argument",
		func(ctx context.Context, client *clientv3.Client, args []string) error {
			resp, err := client.UserRevokeRole(ctx, args[0], args[1])
			return c.show(changed((*pb.AuthUserRevokeRoleResponse)(resp),
				"Role %s is revoked from user %s", args[1], args[0]), err)
		})
}
