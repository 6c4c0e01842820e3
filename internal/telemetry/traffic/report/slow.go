package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/texttable"
)

// Call is a slow request, with the name of the member that served it.
type Call struct {
	*keelsonv1.SlowCall
	Member string
}

// Calls returns the slow requests of all members, the newest first.
func Calls(members []*keelsonv1.SlowResponse) (all []Call) {
	for _, m := range members {
		for _, call := range m.Requests {
			all = append(all, Call{call, memberName(m.MemberName, m.MemberId)})
		}
	}
	slices.SortStableFunc(all, func(x, y Call) int { return cmp.Compare(y.UnixMs, x.UnixMs) })
	return all
}

// SpentOn names the steps that took at least a tenth of the time: "disk sync 610 ms, applying 90 ms".
func (c Call) SpentOn() string {
	var parts []string
	for _, step := range []struct {
		name string
		us   int64
	}{
		{"disk sync", c.SyncingUs}, {"raft", c.RaftUs}, {"applying", c.ApplyingUs},
		{"reading", c.ReadingUs}, {"sending", c.SendingUs},
	} {
		if step.us > 0 && step.us >= c.TookUs/10 {
			parts = append(parts, step.name+" "+duration(step.us))
		}
	}
	return strings.Join(parts, ", ")
}

// SlowTable returns a row for each call.
func SlowTable(calls []Call) (header []string, rows [][]string) {
	for _, c := range calls {
		rows = append(rows, []string{
			time.UnixMilli(c.UnixMs).UTC().Format("15:04:05.000"), duration(c.TookUs), count(c.Keys),
			humanize.Bytes(uint64(c.RequestBytes + c.ResponseBytes)), c.Request, c.Client, c.Member, c.SpentOn(),
		})
	}
	return []string{"TIME (UTC)", "TOOK", "KEYS", "SIZE", "REQUEST", "CLIENT", "MEMBER", "SPENT ON"}, rows
}

// wide is the minimum width at which all columns of SlowTable fit on one line.
const wide = 150

// SlowText formats SlowTable for a terminal of the given width. In a narrow terminal, each call takes two
// lines.
func SlowText(calls []Call, width int) string {
	if len(calls) == 0 {
		return "no slow requests\n"
	}
	header, rows := SlowTable(calls)
	rows = append([][]string{header}, rows...)
	if width >= wide {
		return texttable.Fit(rows, nil, width, 0, 4, 5, 6, 7)
	}
	notes := []string{""}
	for _, c := range calls {
		notes = append(notes, fmt.Sprintf("%s on %s: %s", texttable.Cut(c.Client, width/2), c.Member, c.SpentOn()))
	}
	for i := range rows {
		rows[i] = rows[i][:5]
	}
	return texttable.Fit(rows, notes, width, 0, 4)
}

func duration(us int64) string {
	switch {
	case us < 1000:
		return fmt.Sprintf("%d µs", us)
	case us < 1e6:
		return fmt.Sprintf("%d ms", us/1000)
	}
	return fmt.Sprintf("%.2f s", float64(us)/1e6)
}
