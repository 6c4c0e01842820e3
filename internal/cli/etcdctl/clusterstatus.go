package etcdctl

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"keelson/internal/base/safetext"
	"keelson/internal/base/texttable"
	"keelson/internal/telemetry/diagnosis"
)

func clusterStatusCommand(c *ctl) *cobra.Command {
	cmd := c.command("status", "Shows whether the cluster is healthy, and what to do if not", c.showClusterStatus)
	cmd.Long = `Shows whether the cluster is healthy, and what to do if it is not. One
endpoint is enough, because that member asks the others. The command also works
without a quorum, and with members that run etcd.

The exit code is 0 if the cluster is healthy, 1 if it accepts writes but has a
problem, and 2 if it accepts no writes or no endpoint responds.`
	cmd.Args = cobra.NoArgs
	return cmd
}

func (c *ctl) showClusterStatus(cmd *cobra.Command, _ []string) error {
	client, err := newControlClient(c, cmd)
	if err != nil {
		return err
	}
	if len(client.cfg.Endpoints) == 0 {
		return badArguments("--endpoints is empty")
	}
	width := clusterWidth(c)
	s := &surveyor{c: c, cfg: client.cfg, patient: cmd.Flags().Changed("command-timeout")}
	survey, failures, err := s.gather()
	if err != nil {
		return failf(exitConnection, "%s", explainNoSurvey(failures, width))
	}
	d := diagnosis.Diagnose(survey, c.Clock.Now())
	if err := c.out.print(&clusterStatus{d, width}); err != nil {
		return err
	}
	switch {
	case !d.Writable:
		return silent(exitConnection)
	case !d.Healthy:
		return silent(exitError)
	}
	// Nothing else would reveal a wrong address, or a client port that only the members can reach.
	for _, f := range failures {
		fmt.Fprint(c.Stderr, texttable.Wrap("", "Warning: could not ask "+f.Error(), width))
	}
	return nil
}

// explainNoSurvey says why each endpoint has failed, and what to do.
func explainNoSurvey(failures endpointFailures, width int) string {
	if len(failures) == 0 {
		return "the endpoints cannot list the members, as with etcd's learners or proxy\n" +
			"Pass the client URL of a voter with --endpoints."
	}
	text := "no endpoint has returned the status of the cluster\n"
	for _, f := range failures {
		text += texttable.Wrap("  ", f.Error(), width)
	}
	return text + "The cluster may still be running. Correct what is wrong above, or pass the\n" +
		"client URL of another member with --endpoints. One member is enough."
}

type clusterStatus struct {
	*diagnosis.Diagnosis
	width int
}

func (a *clusterStatus) value() any { return escapedJSON(a.Diagnosis) }

func (a *clusterStatus) table() (header []string, rows [][]string) {
	for _, m := range a.Members {
		rows = append(rows, memberCells(m))
	}
	return []string{"NAME", "HOST", "ROLE", "STATE", "BEHIND", "DB SIZE", "SYNC P99", "VERSION"}, rows
}

func memberCells(m *diagnosis.Member) []string {
	state := string(m.State)
	if m.SilentMs > 0 {
		state += " " + shortSilence(time.Duration(m.SilentMs)*time.Millisecond)
	}
	var behind, size, sync string
	if m.Behind != nil {
		behind = fmt.Sprint(*m.Behind)
	}
	if m.Used() > 0 {
		size = humanize.Bytes(uint64(m.Used()))
	}
	if us := m.Report.GetResources().GetSyncP99Us(); us > 0 {
		sync = fmt.Sprintf("%.1fms", float64(us)/1000)
	}
	version := safetext.Escape(m.Report.GetVersion())
	if m.Etcd {
		version = strings.TrimSpace("etcd " + version)
	}
	cells := []string{m.Name, m.Host, string(m.Role), state, behind, size, sync, version}
	for i, cell := range cells {
		cells[i] = cmp.Or(cell, "-")
	}
	return cells
}

// shortSilence formats a duration with one unit, as in "19s" or "7m".
func shortSilence(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", max(d/time.Second, 1))
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

func (a *clusterStatus) simple(w *simpleWriter) {
	w.printf("%s", texttable.Wrap("", a.Summary, a.width))
	if len(a.Members) > 0 {
		w.printf("\n%s", a.fittedTable())
	}
	if len(a.Facts) > 0 {
		w.printf("\n")
	}
	for _, f := range a.Facts {
		w.printf("%s", texttable.Wrap(fmt.Sprintf("%-14s", f.Name+":"), f.Text, a.width))
	}
	for _, p := range a.Problems {
		if p.Sentence != a.Summary || p.Context != "" || len(p.Steps) > 0 {
			a.printProblem(w, p)
		}
	}
}

// fittedTable leaves out the least important columns until the table fits, and only then shortens the names.
func (a *clusterStatus) fittedTable() string {
	header, rows := a.table()
	rows = slices.Insert(rows, 0, header)
	isTooWide := func(line string) bool { return utf8.RuneCountInString(line) > a.width }
	textColumns := func() (left []int) {
		for i, title := range rows[0] {
			if title != "BEHIND" && title != "DB SIZE" && title != "SYNC P99" {
				left = append(left, i)
			}
		}
		return left
	}
	for _, title := range []string{"HOST", "VERSION", "SYNC P99"} {
		if !slices.ContainsFunc(strings.Split(texttable.Align(rows, textColumns()...), "\n"), isTooWide) {
			break
		}
		column := slices.Index(rows[0], title)
		for i, row := range rows {
			rows[i] = slices.Delete(row, column, column+1)
		}
	}
	return texttable.Fit(rows, nil, a.width, textColumns()...)
}

var levelLabels = map[diagnosis.Level]string{
	diagnosis.Critical: "CRITICAL: ", diagnosis.Warning: "WARNING: ", diagnosis.Info: "Note: ",
}

func (a *clusterStatus) printProblem(w *simpleWriter, p diagnosis.Problem) {
	w.printf("\n%s", texttable.Wrap("", levelLabels[p.Level]+p.Sentence, a.width))
	w.printf("%s", texttable.Wrap("  ", p.Context, a.width))
	for i, step := range p.Steps {
		text := step.Title + " " + step.Text
		if step.LastResort {
			text = "LAST RESORT: " + text
		}
		if i == 0 || step.LastResort || p.Steps[i-1].LastResort {
			w.printf("\n")
		}
		w.printf("%s", texttable.Wrap(fmt.Sprintf("  %d. ", i+1), text, a.width))
		if step.Command != "" {
			w.printf("       %s\n", step.Command) // It is never wrapped, so that it can be copied.
		}
	}
}
