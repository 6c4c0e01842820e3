package etcdctl

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"keelson/internal/config"
)

const (
	groupKV      = "kv"
	groupCluster = "cluster"
	groupSync    = "concurrency"
	groupAuth    = "authentication"
	groupTools   = "utility"
)

const optionsHint = `Use "etcdctl options" for the flags that all commands share.` + "\n"

// helpColumns is the width of the help text, in columns.
const helpColumns = 80

// rootCommand returns the tree of commands.
func rootCommand(c *ctl) *cobra.Command {
	cobra.EnablePrefixMatching = true // for `etcdctl compact 5`, which is documented
	root := &cobra.Command{
		Use:   "etcdctl",
		Short: "A command-line client for Keelson and etcd v3.",

		// Main prints errors.
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.CompletionOptions.DisableDefaultCmd = true // ours takes the shell as an argument
	root.SetUsageTemplate(
		strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", fmt.Sprintf(".FlagUsagesWrapped %d ", helpColumns)),
	)
	c.globals.register(root.PersistentFlags())
	root.PersistentFlags().VisitAll(func(f *pflag.Flag) { f.Hidden = true })
	registerCompletions(root)

	root.AddGroup(
		&cobra.Group{ID: groupKV, Title: "Key-value commands"},
		&cobra.Group{ID: groupCluster, Title: "Cluster maintenance commands"},
		&cobra.Group{ID: groupSync, Title: "Concurrency commands"},
		&cobra.Group{ID: groupAuth, Title: "Authentication commands"},
		&cobra.Group{ID: groupTools, Title: "Utility commands"},
	)
	add := func(group string, commands ...*cobra.Command) {
		for _, cmd := range commands {
			cmd.GroupID = group
			root.AddCommand(cmd)
		}
	}
	add(groupKV, getCommand(c), putCommand(c), delCommand(c), txnCommand(c),
		watchCommand(c), compactionCommand(c), leaseCommand(c), undoCommand(c), historyCommand(c))
	add(
		groupCluster,
		clusterCommand(c),
		memberCommand(c),
		endpointCommand(c),
		alarmCommand(c),
		defragCommand(c),
		snapshotCommand(c),
		moveLeaderCommand(c),
		downgradeCommand(c),
		encryptionCommand(c),
		backupCommand(c),
		scrubCommand(c),
		tlsCommand(c),
		duCommand(c),
		topCommand(c),
		slowCommand(c),
		consoleCommand(c),
	)
	add(groupSync, lockCommand(c), electCommand(c))
	add(groupAuth, authCommand(c), userCommand(c), roleCommand(c))
	add(groupTools, versionCommand(c), optionsCommand(c), completionCommand(c),
		makeMirrorCommand(c), checkCommand(c))
	root.SetHelpCommand(helpCommand(c))
	root.SetHelpCommandGroupID(groupTools)

	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		help(cmd, args)
		fmt.Fprint(c.Stdout, optionsHint)
	})
	return root
}

// run adapts the body function to cobra's RunE. Main prints that function's errors without the usage message.
func (c *ctl) run(body func(cmd *cobra.Command, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c.started = true
		return body(cmd, args)
	}
}

// command returns a cobra command that runs the given function.
func (c *ctl) command(use, short string, body func(cmd *cobra.Command, args []string) error) *cobra.Command {
	return &cobra.Command{Use: use, Short: short, RunE: c.run(body)}
}

// group returns a command that only has subcommands. Run on its own, it prints its help.
func group(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	cmd.AddCommand(commands...)
	return cmd
}

// strictGroup is like group, but fails if the subcommand is unknown. The groups that etcd has must succeed instead.
func (c *ctl) strictGroup(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := group(use, short, commands...)
	cmd.Args = cobra.NoArgs
	cmd.RunE = c.run(func(cmd *cobra.Command, _ []string) error { return cmd.Help() })
	return cmd
}

func helpCommand(c *ctl) *cobra.Command {
	return &cobra.Command{
		Use:   "help [command]",
		Short: "Shows help for any command",
		ValidArgsFunction: func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			var names []string
			topic, _, err := cmd.Root().Find(args)
			if err != nil {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			for _, sub := range topic.Commands() {
				if sub.IsAvailableCommand() && strings.HasPrefix(sub.Name(), typed) {
					names = append(names, cobra.CompletionWithDesc(sub.Name(), sub.Short))
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: c.run(func(cmd *cobra.Command, args []string) error {
			topic, _, err := cmd.Root().Find(args)
			if topic == nil || err != nil {
				fmt.Fprintf(c.Stderr, "Unknown help topic %#q\n%s", args, cmd.Root().UsageString())
				return nil
			}
			topic.InitDefaultHelpFlag() // so that it is listed
			return topic.Help()
		}),
	}
}

func versionCommand(c *ctl) *cobra.Command {
	return c.command("version", "Prints the version of etcdctl", func(*cobra.Command, []string) error {
		_, err := fmt.Fprintf(c.Stdout, "etcdctl version: %s\nAPI version: %s\n", config.Version, apiVersion(config.Version))
		return err
	})
}

// apiVersion returns the major and minor parts of a version, such as "3.7".
func apiVersion(version string) string {
	return version[:strings.LastIndexByte(version, '.')]
}

func optionsCommand(c *ctl) *cobra.Command {
	return c.command("options", "Shows the global command-line flags", func(cmd *cobra.Command, _ []string) error {
		shown := pflag.NewFlagSet("options", pflag.ContinueOnError)
		cmd.Root().PersistentFlags().VisitAll(func(f *pflag.Flag) {
			visible := *f
			visible.Hidden = false
			shown.AddFlag(&visible)
		})
		_, err := fmt.Fprintf(
			c.Stdout,
			"The following options can be passed to any command:\n\n%s",
			shown.FlagUsagesWrapped(helpColumns),
		)
		return err
	})
}
