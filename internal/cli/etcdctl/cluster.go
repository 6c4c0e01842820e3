package etcdctl

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"keelson/internal/base/safetext"
	"keelson/internal/base/texttable"
	"keelson/internal/ops/autopilot/control"
)

func clusterCommand(c *ctl) *cobra.Command {
	return c.strictGroup("cluster <subcommand>", "Checks a cluster's health; creates or recovers a cluster",
		clusterStatusCommand(c), clusterInitCommand(c), clusterRecoverCommand(c))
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

// peerLabel returns a peer's name, or its address if the name does not identify it.
func peerLabel(status *control.Status, p control.Peer) string {
	namesake := func(other control.Peer) bool { return other.Name == p.Name && other.URL != p.URL }
	if p.Name == "" || slices.ContainsFunc(status.Peers, namesake) {
		return urlHost(p.URL)
	}
	return p.Name
}
