package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"keelson/internal/ops/autopilot/control"
)

type recoverFlags struct {
	yes, dryRun, ignoreBackups bool
	identity                   string
}

func clusterRecoverCommand(c *ctl) *cobra.Command {
	var f recoverFlags
	cmd := c.command("recover", "Rebuilds a cluster that has lost most of its disks",
		func(cmd *cobra.Command, _ []string) error { return f.run(c, cmd) })
	cmd.Long = `Rebuilds a cluster that has lost the disks of most members, from the newest
surviving disk or backup. This can lose writes, so the command shows its plan
and asks first. All peers must be running.

` + orderHelp
	cmd.Args = cobra.NoArgs
	fs := cmd.Flags()
	fs.BoolVar(&f.yes, "yes", false, "Do not ask for confirmation")
	fs.BoolVar(&f.dryRun, "dry-run", false, "Show the plan without carrying it out")
	fs.BoolVar(&f.ignoreBackups, "ignore-backups", false, "Use a surviving disk even if the backups are or may be newer")
	fs.StringVar(&f.identity, "identity", "", identityHelp)
	return cmd
}

func (f *recoverFlags) run(c *ctl, cmd *cobra.Command) error {
	o, err := newOrder(c, cmd, f.identity)
	if err != nil {
		return err
	}
	var plan control.Plan
	request := control.Recover{Identity: o.identity, IgnoreBackups: f.ignoreBackups}
	err = o.submit(context.Background(), func(ctx context.Context, endpoint string) error {
		return o.post(ctx, endpoint, control.RecoverPath, request, &plan)
	}, false)
	if err != nil {
		return err
	}
	shown := &recoveryPlan{&plan, clusterWidth(c)}
	if f.dryRun || c.globals.writeOut == "simple" {
		err = c.out.print(shown)
	} else {
		shown.simple(&simpleWriter{out: c.Stderr}) // stdout gets a single JSON value at the end
	}
	if err != nil || f.dryRun {
		return err
	}
	if !f.yes && !typedYes(c) {
		return errors.New("the plan was not confirmed, so nothing was changed")
	}

	accepted := &control.Accepted{}
	confirmed := control.Plan{Accepted: accepted}
	err = o.carryOut(func(ctx context.Context, endpoint string) error {
		request.Confirm = plan.Token
		return o.post(ctx, endpoint, control.RecoverPath, request, &confirmed)
	}, accepted, plan.Warnings)
	if err != nil {
		return err
	}
	plan.Accepted = accepted
	return c.out.print(&clusterOpened{accepted.Cluster, &plan})
}

// typedYes is stricter than ctl.confirm, because a recovery cannot be undone.
func typedYes(c *ctl) bool {
	fmt.Fprint(c.Stderr, "\nType \"yes\" to recover the cluster: ")
	reply, _ := c.stdin.ReadString('\n') // at the end of the input the reply is no
	if c.ReadPassword == nil || !strings.HasSuffix(reply, "\n") {
		fmt.Fprintln(c.Stderr) // no terminal has echoed a newline
	}
	return strings.EqualFold(strings.TrimSpace(reply), "yes")
}

type recoveryPlan struct {
	*control.Plan
	width int
}

func (a *recoveryPlan) value() any { return escapedJSON(a.Plan) }

func (a *recoveryPlan) simple(w *simpleWriter) {
	w.printf("%s", paragraph("Loss:    ", a.Loss, a.width))
	w.printf("%s", paragraph("Steps:   ", a.Steps, a.width))
	for _, warning := range a.Warnings {
		w.printf("%s", paragraph("Warning: ", warning, a.width))
	}
}
