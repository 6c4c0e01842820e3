package etcdctl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
	"keelson/internal/base/texttable"
	"keelson/internal/ops/autopilot/control"
)

func clusterCommand(c *ctl) *cobra.Command {
	status := c.command("status", "Shows what each peer is doing, and why", func(cmd *cobra.Command, _ []string) error {
		client, err := newControlClient(c, cmd)
		if err != nil {
			return err
		}
		status, _, err := client.status(context.Background(), c.globals.commandTimeout)
		if err != nil {
			return client.withExitCode(err)
		}
		if err := c.out.print(&clusterStatus{status, clusterWidth(c)}); err != nil {
			return err
		}
		if !status.Healthy {
			return silent(exitError)
		}
		return nil
	})
	status.Long = `Shows what each peer is doing, and why. It also works while the members are
waiting and serve no other requests.

The exit code is 0 only if the cluster is healthy.`
	status.Args = cobra.NoArgs
	return c.strictGroup("cluster <subcommand>", "Creates, inspects and recovers a cluster that uses --peers",
		status, clusterInitCommand(c), clusterRecoverCommand(c))
}

func newControlClient(c *ctl, cmd *cobra.Command) (*controlClient, error) {
	cfg, err := c.configure(cmd)
	if err != nil {
		return nil, err
	}
	if c.Dial == nil {
		return nil, errors.New("this program cannot open HTTP connections")
	}
	return &controlClient{c: c, cfg: cfg, heard: map[string]bool{}}, nil
}

// clusterWidth returns the line width for the cluster commands. Their output is mostly prose, which is hard to read in
// long lines.
func clusterWidth(c *ctl) int { return min(c.width(), 80) }

// paragraph escapes and wraps a text that came from a member.
func paragraph(prefix, text string, width int) string {
	return texttable.Wrap(prefix, safetext.Escape(strings.ReplaceAll(text, "\n", " ")), width)
}

// escapedJSON encodes v without the control characters that JSON allows in a string.
func escapedJSON(v any) any {
	text, err := json.Marshal(v)
	if err != nil {
		return v // the printer reports the error
	}
	return json.RawMessage(safetext.JSON(string(text)))
}

type clusterStatus struct {
	*control.Status
	width int
}

func (a *clusterStatus) value() any { return escapedJSON(a.Status) }

func (a *clusterStatus) table() (header []string, rows [][]string) {
	for _, p := range a.Peers {
		rows = append(rows, cells(p.Name, p.URL, p.Member, p.Cluster, p.Role, peerState(p)))
	}
	return []string{"NAME", "PEER URL", "ID", "CLUSTER", "ROLE", "STATE"}, rows
}

func (a *clusterStatus) simple(w *simpleWriter) {
	rows := [][]string{{"NAME", "PEER", "ROLE", "STATE"}}
	for _, p := range a.Peers {
		rows = append(rows, cells(p.Name, urlHost(p.URL), p.Role, peerState(p)))
	}
	w.printf("%s\n%s", paragraph("", a.Summary, a.width), texttable.Fit(rows, nil, a.width, 0, 1, 2, 3))

	var notes []string
	if !a.summaryHasReasons() {
		notes = a.byPeers(func(p control.Peer) string { return p.Reason })
	}
	notes = append(notes, a.byPeers(lastFailure)...)
	notes = append(notes, generationNote(a.Generation)...)
	for _, p := range a.Peers {
		if len(p.Kept) > 0 {
			notes = append(notes, fmt.Sprintf("%s has set aside earlier data in %s", a.label(p), strings.Join(p.Kept, ", ")))
		}
	}
	if len(notes) > 0 {
		w.printf("\n")
	}
	for _, note := range notes {
		w.printf("%s", paragraph("", note, a.width))
	}
}

// summaryHasReasons reports whether all peers have the same reason, and the summary has already given it.
func (a *clusterStatus) summaryHasReasons() bool {
	return !slices.ContainsFunc(a.Peers, func(p control.Peer) bool {
		return p.Reason != a.Peers[0].Reason || !strings.Contains(a.Summary, p.Reason)
	})
}

// byPeers returns each distinct text once, prefixed with the peers that it applies to.
func (a *clusterStatus) byPeers(textOf func(control.Peer) string) []string {
	var texts []string
	peers := map[string][]string{}
	for _, p := range a.Peers {
		text := textOf(p)
		if text == "" {
			continue
		}
		if peers[text] == nil {
			texts = append(texts, text)
		}
		peers[text] = append(peers[text], a.label(p))
	}
	for i, text := range texts {
		texts[i] = strings.Join(peers[text], ", ") + ": " + text
	}
	return texts
}

// label returns a peer's name, or its address if the name does not identify it.
func (a *clusterStatus) label(p control.Peer) string {
	namesake := func(other control.Peer) bool { return other.Name == p.Name && other.URL != p.URL }
	if p.Name == "" || slices.ContainsFunc(a.Peers, namesake) {
		return urlHost(p.URL)
	}
	return p.Name
}

func cells(texts ...string) []string {
	for i, text := range texts {
		texts[i] = cmp.Or(safetext.Escape(text), "-")
	}
	return texts
}

func peerState(p control.Peer) string {
	if !p.Listed {
		return string(p.State) + ", not listed"
	}
	return string(p.State)
}

func lastFailure(p control.Peer) string {
	if p.Failure == "" {
		return ""
	}
	return "the last command failed: " + p.Failure
}

// generationNote describes a generation that began with a recovery or a restore, and returns nothing for any other.
func generationNote(g base.Generation) []string {
	var how string
	switch g.Reason {
	case base.ReasonRecover, base.ReasonForceNewCluster:
		how = "recovered"
	case base.ReasonBackupRestore:
		how = "restored from a backup"
	case base.ReasonSnapshotRestore:
		how = "restored from a snapshot"
	default:
		return nil
	}
	note := fmt.Sprintf("Generation %s was %s at %s", g.ID, how, g.Began.UTC().Format(time.RFC3339))
	if g.Parent != 0 && g.BranchRevision != 0 {
		note += fmt.Sprintf(", with the data of generation %s at revision %d", g.Parent, g.BranchRevision)
	}
	return []string{note + "."}
}
