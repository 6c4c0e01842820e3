package report

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/texttable"
)

// Table returns the rows for a response. Groups beyond the limit of -n are combined into one row.
func (f *Flags) Table(a *keelsonv1.UsageResponse) (header []string, rows [][]string) {
	if f.keys {
		for _, g := range a.Groups[:f.shown(a)] {
			rows = append(rows, []string{bytes(g.LiveBytes), bytes(g.HistoryBytes), humanize.Comma(g.Versions), g.Name})
		}
		if more := len(a.Groups) - len(rows); more > 0 {
			rows = append(rows, []string{"", "", "", fmt.Sprintf("(%d more)", more)})
		}
		return []string{"LIVE", "HISTORY", "VERSIONS", "KEY"}, rows
	}
	header = []string{"PREFIX", "KEYS", "LIVE", "HISTORY", "VERSIONS", "LARGEST"}
	row := func(name string, g *keelsonv1.UsageGroup) {
		largest := "-"
		if g.LargestBytes > 0 {
			largest = bytes(g.LargestBytes)
		}
		rows = append(
			rows,
			[]string{
				name,
				humanize.Comma(g.Keys),
				bytes(g.LiveBytes),
				bytes(g.HistoryBytes),
				humanize.Comma(g.Versions),
				largest,
			},
		)
	}
	more, rest := 0, &keelsonv1.UsageGroup{}
	for i, g := range a.Groups {
		if g.Kind {
			header[0] = "KIND"
		}
		if i < f.shown(a) {
			row(cmp.Or(strings.TrimPrefix(g.Name, f.prefix), g.Name), g)
			continue
		}
		more++
		rest.Keys += g.Keys
		rest.LiveBytes += g.LiveBytes
		rest.HistoryBytes += g.HistoryBytes
		rest.Versions += g.Versions
		rest.LargestBytes = max(rest.LargestBytes, g.LargestBytes)
	}
	switch {
	case f.by != "":
		header[0] = "NAMESPACE"
	case f.prefix != "" && header[0] != "KIND":
		header[0] = f.prefix + "..."
	}
	if more > 0 {
		row(fmt.Sprintf("(%d more)", more), rest)
	}
	row("total", a.Total)
	return header, rows
}

// Text formats a response for a terminal of the given size. Unless the height is 0 or -n was given, it combines the
// last rows into one, so that the first rows do not scroll out of view. The now argument is used to compute the age of
// the history.
func (f *Flags) Text(a *keelsonv1.UsageResponse, now time.Time, width, height int) string {
	fitted := *f
	text := fitted.text(a, now, width)
	if height == 0 || f.set.Changed("rows") {
		return text
	}
	for fitted.rows > 1 && strings.Count(text, "\n") >= height { // The shell's prompt needs the last line.
		fitted.rows--
		text = fitted.text(a, now, width)
	}
	return text
}

func (f *Flags) text(a *keelsonv1.UsageResponse, now time.Time, width int) string {
	header, rows := f.Table(a)
	left := 0
	if f.keys {
		left = len(header) - 1
	}
	var b strings.Builder
	notes := []string{""}
	for _, g := range a.Groups[:f.shown(a)] {
		notes = append(notes, Note(a, g))
	}
	b.WriteString(texttable.Fit(append([][]string{header}, rows...), notes, width, left))
	b.WriteByte('\n')
	if a.DbSizeInUse > 0 {
		of := ""
		if a.DbSizeQuota > 0 {
			of = fmt.Sprintf(" of %s (%d %%)", bytes(a.DbSizeQuota), a.DbSizeInUse*100/a.DbSizeQuota)
		}
		fmt.Fprintf(&b, "in use %s%s, on disk %s\n", bytes(a.DbSizeInUse), of, bytes(a.DbSize))
	}
	since := "the first revision"
	if a.CompactRevision > 0 {
		since = "revision " + humanize.Comma(a.CompactRevision)
		if a.CompactUnixMs > 0 {
			since += fmt.Sprintf(" (%s)", strings.TrimSpace(humanize.RelTime(time.UnixMilli(a.CompactUnixMs), now, "ago", "")))
		}
	}
	fmt.Fprintf(&b, "revision %s, history since %s\n", humanize.Comma(a.Revision), since)
	if a.MemberId != 0 {
		who := a.MemberName
		if who == "" {
			who = fmt.Sprintf("%x", a.MemberId)
		}
		fmt.Fprintf(&b, "counted by %s in %v\n", who, time.Duration(a.TookUs)*time.Microsecond)
	}
	return b.String()
}

// shown returns how many groups have a row of their own.
func (f *Flags) shown(a *keelsonv1.UsageResponse) int {
	if len(a.Groups) <= f.rows+1 {
		return len(a.Groups)
	}
	return max(f.rows, 0)
}

// Note returns a remark if more than 90% of group g is history and g holds at least 5% of all bytes in the
// response. Otherwise it returns "".
func Note(a *keelsonv1.UsageResponse, g *keelsonv1.UsageGroup) string {
	if n := size(g); g.HistoryBytes*10 > n*9 && n >= size(a.Total)/20 {
		return fmt.Sprintf("%d %% is history, which the next compaction frees", g.HistoryBytes*100/n)
	}
	return ""
}

func bytes(n int64) string {
	if n == 0 {
		return "-"
	}
	return humanize.Bytes(uint64(n))
}

// Fields calls the field function for each value in a response. It implements the "-w fields" output format.
func Fields(a *keelsonv1.UsageResponse, field func(name string, value any)) {
	field("Revision", a.Revision)
	field("CompactRevision", a.CompactRevision)
	field("DBSize", a.DbSize)
	field("DBSizeInUse", a.DbSizeInUse)
	for _, g := range append(a.Groups, a.Total) {
		name := g.Name
		if g == a.Total {
			name = "total"
		}
		field("Name", fmt.Sprintf("%q", name))
		field("Keys", g.Keys)
		field("LiveBytes", g.LiveBytes)
		field("HistoryBytes", g.HistoryBytes)
		field("Versions", g.Versions)
		field("LargestBytes", g.LargestBytes)
	}
}
