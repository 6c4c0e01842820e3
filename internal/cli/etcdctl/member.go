package etcdctl

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func memberCommand(c *ctl) *cobra.Command {
	return group("member <subcommand>", "Membership related commands",
		memberAddCommand(c), memberRemoveCommand(c), memberUpdateCommand(c),
		memberPromoteCommand(c), memberListCommand(c))
}

func memberAddCommand(c *ctl) *cobra.Command {
	var peerURLs string
	var learner bool
	cmd := c.command(
		"add <memberName> [options]",
		"Adds a member to the cluster",
		func(cmd *cobra.Command, args []string) error {
			if err := checkMemberAdd(args, peerURLs); err != nil {
				return err
			}
			return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
				add := client.MemberAdd
				if learner {
					add = client.MemberAddAsLearner
				}
				resp, err := add(ctx, strings.Split(peerURLs, ","))
				err = c.show(memberAddResult{resp: resp, name: args[0], peerURLs: peerURLs}, err)
				if err == nil {
					hintOnTerminal(c, memberAddHint(peerURLs))
				}
				return err
			})
		},
	)
	cmd.Flags().StringVar(&peerURLs, "peer-urls", "", "comma-separated peer URLs of the new member")
	cmd.Flags().BoolVar(&learner, "learner", false, "add the member as a non-voting learner")
	return cmd
}

// memberAddHint names what a new member needs besides the settings that member add prints.
func memberAddHint(peerURLs string) string {
	hint := "start the member with these settings, an empty data directory, and its own listen and client URLs."
	if strings.Contains(peerURLs, "https://") {
		hint += " It also needs certificates: use --certs-dir, or the same TLS flags as the other members."
	}
	return hint
}

func checkMemberAdd(args []string, peerURLs string) error {
	if len(args) < 1 {
		return badArguments("member name not provided")
	}
	if len(args) > 1 {
		text := "too many arguments"
		for _, arg := range args {
			if strings.HasPrefix(arg, "http") {
				text += fmt.Sprintf(", did you mean --peer-urls=%s", arg)
			}
		}
		return badArguments("%s", text)
	}
	if peerURLs == "" {
		return badArguments("member peer urls not provided")
	}
	return nil
}

func memberRemoveCommand(c *ctl) *cobra.Command {
	cmd := c.command("remove <name or ID>", "Removes a member from the cluster",
		func(cmd *cobra.Command, args []string) error {
			member, err := memberArgument(args)
			if err != nil {
				return err
			}
			return changeMember(c, cmd, member, func(ctx context.Context, client *clientv3.Client, id uint64) error {
				resp, err := client.MemberRemove(ctx, id)
				return c.show(memberChangeResult{id: id, done: "removed from", resp: (*pb.MemberRemoveResponse)(resp)}, err)
			})
		})
	cmd.ValidArgsFunction = completeMembers(c, anyMember)
	return cmd
}

func memberUpdateCommand(c *ctl) *cobra.Command {
	var peerURLs string
	cmd := c.command("update <name or ID> [options]", "Updates a member in the cluster",
		func(cmd *cobra.Command, args []string) error {
			member, err := memberArgument(args)
			if err != nil {
				return err
			}
			if peerURLs == "" {
				return badArguments("member peer urls not provided")
			}
			return changeMember(c, cmd, member, func(ctx context.Context, client *clientv3.Client, id uint64) error {
				resp, err := client.MemberUpdate(ctx, id, strings.Split(peerURLs, ","))
				return c.show(memberChangeResult{id: id, done: "updated in", resp: (*pb.MemberUpdateResponse)(resp)}, err)
			})
		})
	cmd.ValidArgsFunction = completeMembers(c, anyMember)
	cmd.Flags().StringVar(&peerURLs, "peer-urls", "", "new comma-separated peer URLs of the member")
	return cmd
}

func memberPromoteCommand(c *ctl) *cobra.Command {
	cmd := c.command("promote <name or ID>", "Promotes a learner to a voting member",
		func(cmd *cobra.Command, args []string) error {
			member, err := memberArgument(args)
			if err != nil {
				return err
			}
			return changeMember(c, cmd, member, func(ctx context.Context, client *clientv3.Client, id uint64) error {
				resp, err := client.MemberPromote(ctx, id)
				return c.show(memberChangeResult{id: id, done: "promoted in", resp: (*pb.MemberPromoteResponse)(resp)}, err)
			})
		})
	cmd.ValidArgsFunction = completeMembers(c, (*pb.Member).GetIsLearner)
	return cmd
}

// changeMember is like c.request, but also passes the ID of the member with the given name or ID.
func changeMember(
	c *ctl,
	cmd *cobra.Command,
	member string,
	change func(context.Context, *clientv3.Client, uint64) error,
) error {
	return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
		id, err := resolveMember(ctx, client, member)
		if err != nil {
			return err
		}
		return change(ctx, client, id)
	})
}

func memberListCommand(c *ctl) *cobra.Command {
	var consistency string
	cmd := c.command("list", "Lists all members in the cluster", func(cmd *cobra.Command, _ []string) error {
		var opts []clientv3.OpOption
		switch consistency {
		case "l":
		case "s":
			opts = append(opts, clientv3.WithSerializable())
		default:
			return failf(exitUnsupported, "unknown consistency flag %q", consistency)
		}
		return c.request(cmd, func(ctx context.Context, client *clientv3.Client) error {
			resp, err := client.MemberList(ctx, opts...)
			err = c.show(memberListResult{resp}, err)
			if err == nil {
				hintOnTerminal(c, `"started" does not mean running; for that, see "etcdctl cluster status".`)
			}
			return err
		})
	})
	cmd.Flags().StringVar(&consistency, "consistency", "l", "linearizable (l) or serializable (s)")
	must(cmd.RegisterFlagCompletionFunc("consistency", fixedValues("l", "s")))
	return cmd
}
