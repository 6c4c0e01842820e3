package backuplist

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
	"keelson/internal/ops/backup"
)

// NotAuthenticated is the warning for commands that read backups without signatures.
const NotAuthenticated = "these backups are not signed, so nothing is authenticated: " +
	"anyone who can write to the repository could have forged them"

// listing is the JSON form of a catalog. Its times are formatted by backup.FormatTime.
type listing struct {
	Repository  string       `json:"repository"`
	Generations []generation `json:"generations"`
	// Latest is the restore point that "latest" stands for. If there is none, LatestError says why.
	Latest      string `json:"latest,omitempty"`
	LatestError string `json:"latest_error,omitempty"`
}

type generation struct {
	ID             base.GenerationID `json:"id"`
	Cluster        string            `json:"cluster,omitempty"`
	Began          string            `json:"began,omitempty"`
	Reason         string            `json:"reason,omitempty"`
	Parent         base.GenerationID `json:"parent,omitzero"`
	BranchRevision int64             `json:"branch_revision,omitzero"`
	SupersededBy   base.GenerationID `json:"superseded_by,omitzero"`
	// Unverified means that the objects are signed, but there was no key to check the signatures with.
	Unverified bool `json:"unverified"`

	Bases    []fullBackup `json:"bases"`
	LogFiles int          `json:"log_files"`
	LogBytes int64        `json:"log_bytes"`
	// Restorable lists the periods in which every revision can be restored, oldest first.
	Restorable []period `json:"restorable"`
	Latest     string   `json:"latest,omitempty"` // the end of the last period
	Gaps       []period `json:"gaps"`
	Problems   []string `json:"problems"`
}

type fullBackup struct {
	Point string `json:"point"`
	Time  string `json:"time"`
	Bytes int64  `json:"stored_bytes"`
}

type period struct {
	Since        string `json:"since"`
	Until        string `json:"until"`
	FromRevision int64  `json:"from_revision"`
	ToRevision   int64  `json:"to_revision"`
}

func periodOf(from, to backup.Position) period {
	return period{from.Time.String(), to.Time.String(), from.Revision, to.Revision}
}

// Write prints the catalog of the repository at the given URL, as text or as JSON. It then returns an error if the
// repository has gaps, has problems or has nothing to restore, so that the command exits with a non-zero code.
func Write(w io.Writer, url string, c *backup.Catalog, asJSON bool) error {
	l := listing{Repository: url, Generations: []generation{}}
	var faults, bases int
	for _, g := range c.Generations {
		l.Generations = append(l.Generations, describe(c, g))
		faults += len(g.Gaps) + len(g.Problems)
		bases += len(g.Bases)
	}
	point, err := c.Latest()
	switch {
	case len(c.Generations) == 0:
		l.LatestError = "there are no backups"
	case err != nil:
		l.LatestError = err.Error()
	default:
		l.Latest = point.String()
	}

	text := l.text()
	if asJSON {
		encoded, err := json.Marshal(l)
		if err != nil {
			return err
		}
		text = safetext.JSON(string(encoded)) + "\n"
	}
	if _, err := io.WriteString(w, text); err != nil {
		return err
	}
	switch {
	case faults > 0:
		return fmt.Errorf("the backups in %s have gaps or problems (%d in all)", url, faults)
	case bases == 0:
		return fmt.Errorf("%s has no backups", url)
	}
	return nil
}

func describe(c *backup.Catalog, g *backup.Generation) generation {
	out := generation{
		ID: g.ID, Unverified: g.Unverified, LogFiles: len(g.Logs),
		Bases: []fullBackup{}, Restorable: []period{}, Gaps: []period{}, Problems: []string{},
	}
	if d := g.Description; d != nil {
		out.Cluster, out.Began, out.Reason = d.Cluster, backup.FormatTime(d.Began), string(d.Reason)
		out.Parent, out.BranchRevision = d.Parent, d.BranchRevision
	}
	if later := c.SupersededBy(g); later != nil {
		out.SupersededBy = later.ID
	}
	for _, b := range g.Bases {
		out.Bases = append(out.Bases, fullBackup{g.PointAt(b.Position).String(), b.Position.Time.String(), b.StoredBytes})
	}
	for _, l := range g.Logs {
		out.LogBytes += l.Bytes
	}
	for _, chain := range g.Chains {
		out.Restorable = append(out.Restorable, periodOf(chain.Start, chain.End))
	}
	if last, ok := g.LastChain(); ok {
		out.Latest = g.PointAt(last.End).String()
		out.Restorable[len(out.Restorable)-1].Until = g.Until().String()
	}
	for _, gap := range g.Gaps {
		out.Gaps = append(out.Gaps, periodOf(gap.After, gap.Before))
	}
	for _, p := range g.Problems {
		out.Problems = append(out.Problems, p.Error())
	}
	return out
}

const (
	width      = 100
	labelWidth = 14
	// maxProblems is how many problems of one generation the text shows. A wrong key makes every object a problem.
	maxProblems = 10
)

func (l listing) text() string {
	var b strings.Builder
	writeField(&b, "Repository", l.Repository)
	for _, g := range l.Generations {
		g.write(&b)
	}
	b.WriteString("\n")
	if l.Latest != "" {
		writeField(&b, "Latest", l.Latest)
		return b.String()
	}
	label := "Latest"
	for line := range strings.SplitSeq("none: "+l.LatestError, "\n") {
		writeField(&b, label, line)
		label = ""
	}
	return b.String()
}

func (g generation) write(b *strings.Builder) {
	field := func(label, format string, args ...any) { writeField(b, "  "+label, fmt.Sprintf(format, args...)) }
	b.WriteString("\n")
	title := g.ID.String()
	if g.SupersededBy != 0 {
		title += ", superseded by " + g.SupersededBy.String()
	}
	writeField(b, "Generation", title)
	if g.Began != "" {
		field("began", "%s (%s), cluster ID %s", g.Began, g.Reason, g.Cluster)
	}
	switch {
	case g.Parent != 0 && g.BranchRevision != 0:
		field("parent", "%s at revision %d", g.Parent, g.BranchRevision)
	case g.Parent != 0:
		field("parent", "%s", g.Parent)
	}
	if g.Unverified {
		field("warning", "signatures not checked; pass --identity to check them")
	}
	for _, full := range g.Bases {
		field("base", "%s, %s, %s", full.Time, full.Point, humanize.Bytes(uint64(full.Bytes)))
	}
	field("log files", "%d, %s", g.LogFiles, humanize.Bytes(uint64(g.LogBytes)))
	for _, p := range g.Restorable {
		field("restorable", "%s to %s", p.Since, p.Until)
		field("", "revisions %d to %d", p.FromRevision, p.ToRevision)
	}
	if g.Latest == "" {
		field("restorable", "nothing, because there is no usable base")
	} else {
		field("last point", "%s", g.Latest)
	}
	for _, p := range g.Gaps {
		field("GAP", "%s to %s", p.Since, p.Until)
		field("", "between revisions %d and %d", p.FromRevision, p.ToRevision)
	}
	for _, problem := range g.Problems[:min(len(g.Problems), maxProblems)] {
		field("PROBLEM", "%s", problem)
	}
	if more := len(g.Problems) - maxProblems; more > 0 {
		field("PROBLEM", "and %d more, which -w json lists", more)
	}
}

// writeField writes a label and a text, which it escapes and wraps between words. A word that does not fit on a line
// is left whole, so that it can be copied.
func writeField(b *strings.Builder, label, text string) {
	words := strings.Fields(safetext.Escape(text))
	for len(words) > 0 {
		used := labelWidth - 1
		n := slices.IndexFunc(words, func(word string) bool {
			used += 1 + len(word)
			return used > width
		})
		if n < 0 {
			n = len(words)
		}
		n = max(n, 1)
		fmt.Fprintf(b, "%-*s%s\n", labelWidth, label, strings.Join(words[:n], " "))
		label, words = "", words[n:]
	}
}
