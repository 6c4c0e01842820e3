package report

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/texttable"
)

// Top formats the responses of Operations.Top.
type Top struct {
	Members []*keelsonv1.TopResponse
	Sum     *keelsonv1.TopResponse // the sum of Members
	Keys    bool                   // show keys instead of clients and groups
	Rows    int                    // maximum number of rows per table
}

type noteFunc func(*keelsonv1.TopResponse, *keelsonv1.Work) string

// Text returns all tables and notes, formatted for a terminal of the given width.
func (t Top) Text(width int) string {
	a, text := t.Sum, t.headline(width)
	var below []string
	// unseen adds up to three notes for rows that do not appear in any table.
	unseen := func(rows []*keelsonv1.Work, note noteFunc) {
		limit := len(below) + 3
		for _, w := range rows {
			if s := note(a, w); s != "" && len(below) < limit {
				below = append(below, texttable.Cut(w.Name, width/2)+" "+s)
			}
		}
	}
	show := func(name string, all []*keelsonv1.Work, note noteFunc) {
		header, rows := t.table(name, all)
		if len(rows) == 0 {
			return
		}
		notes := []string{""}
		for _, w := range all[:len(rows)] {
			if name == "CLIENT" && w.Name == base.WatchEventsClient {
				notes = append(notes, join("not a client, but events that wait to be sent to watchers", note(a, w)))
				continue
			}
			notes = append(notes, note(a, w))
		}
		text += "\n" + texttable.Fit(append([][]string{header}, rows...), notes, width, len(header)-1)
		unseen(all[len(rows):], note)
	}
	if t.Keys {
		show("KEY", a.Keys, KeyNote)
		unseen(a.Clients, ClientNote)
	} else {
		show("CLIENT", a.Clients, ClientNote)
		show("PREFIX", a.Groups, GroupNote)
		unseen(a.Keys, writeNote)
	}
	for i, note := range append(below, Notes(a)...) {
		if i == 0 {
			text += "\n"
		}
		text += texttable.Wrap("", note, width)
	}
	return text
}

func (t Top) headline(width int) string {
	var members, kinds []string
	for _, m := range t.Members {
		name := memberName(m.MemberName, m.MemberId)
		if m.Leader {
			name += " (leader)"
		}
		members = append(members, name)
	}
	all := t.Sum.Total
	text := fmt.Sprintf(
		"%s: %s requests/s in the last %.0f s",
		strings.Join(members, ", "),
		t.rate(all.Requests),
		t.Sum.Seconds,
	)
	if all.Watchers > 0 {
		text += ", watchers " + count(all.Watchers)
	}
	for _, k := range []struct {
		name string
		n    int64
	}{
		{"put", all.Puts}, {"txn", all.Txns}, {"delete", all.Deletes}, {"get", all.Gets},
		{"list", all.Lists}, {"lease", all.Leases}, {"new watch", all.Watches}, {"other", all.Others},
	} {
		if k.n > 0 {
			kinds = append(kinds, k.name+" "+t.rate(k.n))
		}
	}
	text = texttable.Wrap("", text, width) + texttable.Wrap("", strings.Join(kinds, ", "), width)
	if budget := t.Sum.MemoryBudgetBytes; budget > 0 && all.MemoryBytes > 0 {
		text += fmt.Sprintf("clients hold %s of their %s of memory\n", size(all.MemoryBytes), size(budget))
	}
	return text
}

// Table returns the first table of Text, without notes.
func (t Top) Table() (header []string, rows [][]string) {
	if t.Keys {
		return t.table("KEY", t.Sum.Keys)
	}
	return t.table("CLIENT", t.Sum.Clients)
}

func (t Top) table(name string, all []*keelsonv1.Work) (header []string, rows [][]string) {
	header = []string{"CPU", "REQ/S", "WRITTEN/S", "READ/S"}
	if name == "CLIENT" {
		header = append(header, "MEMORY", "SLOW", "WATCHERS")
	}
	for _, w := range all[:min(len(all), t.Rows)] {
		row := []string{
			fmt.Sprintf("%d %%", Share(w.CpuUs, t.Sum.Total.CpuUs)),
			t.rate(w.Requests),
			t.byteRate(w.WrittenBytes),
			t.byteRate(w.ReadBytes),
			size(w.MemoryBytes),
			count(w.Slow),
			count(w.Watchers),
		}
		rows = append(rows, append(row[:len(header)], w.Name))
	}
	return append(header, name), rows
}

func (t Top) rate(n int64) string {
	r := float64(n) / max(t.Sum.Seconds, 1)
	switch {
	case n > 0 && r < 0.1:
		return "<0.1"
	case n > 0 && r < 10:
		return fmt.Sprintf("%.1f", r)
	}
	return humanize.Comma(int64(r))
}

func (t Top) byteRate(n int64) string {
	if n == 0 {
		return "-"
	}
	return humanize.Bytes(uint64(float64(n) / max(t.Sum.Seconds, 1)))
}

func size(n int64) string {
	if n <= 0 {
		return "-"
	}
	return humanize.Bytes(uint64(n))
}

func count(n int64) string {
	if n == 0 {
		return "-"
	}
	return humanize.Comma(n)
}

func memberName(name string, id uint64) string { return cmp.Or(name, fmt.Sprintf("%x", id)) }
