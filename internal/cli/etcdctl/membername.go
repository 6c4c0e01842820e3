package etcdctl

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base/safetext"
)

// memberArgument returns the only argument, which is the name or ID of a member.
func memberArgument(args []string) (string, error) {
	if len(args) != 1 || args[0] == "" {
		return "", badArguments("member ID is not provided")
	}
	return args[0], nil
}

// resolveMember returns the ID of the member that arg stands for, which is either an ID or a name.
func resolveMember(ctx context.Context, client *clientv3.Client, arg string) (uint64, error) {
	// A linearizable request would time out without a quorum, and so hide the error of the change itself.
	list, err := client.MemberList(ctx, clientv3.WithSerializable())
	if err == nil {
		return findMember(list.Members, arg)
	}
	// A command with an ID must not fail only because the list is unavailable.
	id, parseErr := strconv.ParseUint(arg, 16, 64)
	if parseErr != nil {
		return 0, err
	}
	return id, nil
}

// findMember returns the ID of the member that arg stands for. Names such as "db" are hexadecimal numbers too, so the
// order matters: a member's ID comes first, and then a member's name. Any other number is returned as it is, because
// scripts expect the server's error for an unknown ID.
func findMember(members []*pb.Member, arg string) (uint64, error) {
	id, err := strconv.ParseUint(arg, 16, 64)
	isNumber := err == nil
	var named []*pb.Member
	for _, m := range members {
		if isNumber && m.ID == id {
			return id, nil
		}
		if m.Name == arg && arg != "" { // A member that has not started has an empty name.
			named = append(named, m)
		}
	}
	switch {
	case len(named) == 1:
		return named[0].ID, nil
	case len(named) > 1:
		return 0, badArguments("%d members are named %q; use one of these IDs instead:%s",
			len(named), arg, memberLines(named))
	case isNumber:
		return id, nil
	}
	return 0, badArguments("no member has the name or ID %q; the members are:%s", arg, memberLines(members))
}

// memberLines lists members at the end of an error message, each on a line of its own.
func memberLines(members []*pb.Member) string {
	var b strings.Builder
	for _, m := range members {
		name := m.Name
		if name == "" {
			name = "(no name until it starts)"
		}
		fmt.Fprintf(&b, "\n  %16x  %s  %s", m.ID, safetext.Escape(name), safetext.Escape(strings.Join(m.PeerURLs, ",")))
	}
	return b.String()
}

func anyMember(*pb.Member) bool { return true }
func isVoter(m *pb.Member) bool { return !m.IsLearner }

// completeMembers returns a function that completes a command's argument with the members that are eligible for it.
// It offers a member's name if the name identifies the member, and the ID otherwise.
func completeMembers(c *ctl, eligible func(*pb.Member) bool) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		members := membersForCompletion(c, cmd)
		var words []string
		for _, m := range members {
			word := m.Name
			id, err := findMember(members, word)
			if err != nil || id != m.ID || strings.ContainsFunc(word, needsQuoting) {
				word = fmt.Sprintf("%x", m.ID)
			}
			if eligible(m) && strings.HasPrefix(word, typed) {
				words = append(words, cobra.CompletionWithDesc(word, safetext.Escape(strings.Join(m.PeerURLs, ","))))
			}
		}
		slices.Sort(words)
		return words, cobra.ShellCompDirectiveNoFileComp
	}
}

// needsQuoting reports whether a shell might interpret r. Completion scripts expand the words that they are given, and
// names come from the server.
func needsQuoting(r rune) bool {
	plain := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("-_.", r)
	return !plain
}

// membersForCompletion returns the members, or nil if they cannot be listed within the dial timeout without a prompt.
func membersForCompletion(c *ctl, cmd *cobra.Command) []*pb.Member {
	c.completing = true
	client, err := c.connect(cmd)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.globals.dialTimeout)
	defer cancel()
	list, err := client.MemberList(ctx, clientv3.WithSerializable())
	if err != nil {
		return nil
	}
	return list.Members
}
