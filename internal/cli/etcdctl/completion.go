package etcdctl

import "github.com/spf13/cobra"

func completionCommand(c *ctl) *cobra.Command {
	return &cobra.Command{
		Use:   "completion [bash|zsh|fish|powershell]",
		Short: "Generates a completion script for a shell",
		Long: `Prints a script that lets a shell complete etcdctl's commands and flags.

bash        source <(etcdctl completion bash)
            for every session:
            etcdctl completion bash > /etc/bash_completion.d/etcdctl
zsh         etcdctl completion zsh > "${fpath[1]}/_etcdctl"
            if completion is not enabled yet:
            echo "autoload -U compinit; compinit" >> ~/.zshrc
fish        etcdctl completion fish > ~/.config/fish/completions/etcdctl.fish
powershell  etcdctl completion powershell | Out-String | Invoke-Expression`,
		DisableFlagsInUseLine: true,
		ValidArgs:             []string{"bash", "zsh", "fish", "powershell"},
		Args:                  cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		RunE: c.run(func(cmd *cobra.Command, args []string) error {
			switch root := cmd.Root(); args[0] {
			case "bash":
				return root.GenBashCompletion(c.Stdout)
			case "zsh":
				return root.GenZshCompletion(c.Stdout)
			case "fish":
				return root.GenFishCompletion(c.Stdout, true)
			default:
				return root.GenPowerShellCompletionWithDesc(c.Stdout)
			}
		}),
	}
}
