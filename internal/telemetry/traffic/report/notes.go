package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/traffic"
)

// In this file, the parameter a is a result of Sum, and the parameter w is one of its rows. A row's note is a
// phrase that follows the row's name, such as "gets 55 % of the writes". The note is empty if nothing is unusual.

const (
	// Shares are meaningless in an idle cluster, which is one that serves fewer than busyRequests per second.
	busyRequests = 10
	// A client's share is worth a note only if the client sends busyClientRequests per second or uses 1% of a CPU.
	// Otherwise the note would point at whoever is watching a quiet cluster: an open console sends a few dozen
	// requests per second.
	busyClientRequests = 100
	busyClientCPUUs    = 10_000
	// many is the number of single-key watchers or leases above which we add a note.
	many = 1000
	// largeMemoryPercent is low because it refers to all members together, and a client may use only one of them.
	largeMemoryPercent = 10
)

// ClientNote returns the note for a row of a.Clients.
func ClientNote(a *keelsonv1.TopResponse, w *keelsonv1.Work) string {
	var work, memory, watchers string
	busy := frequent(a, w.Requests, busyClientRequests) || frequent(a, w.CpuUs, busyClientCPUUs)
	if n := Share(w.CpuUs, a.Total.CpuUs); n > 50 && busy && len(a.Clients) > 1 && w.Name != traffic.Others {
		work = fmt.Sprintf("causes %d %% of the load", n)
	}
	if n := Share(w.MemoryBytes, a.MemoryBudgetBytes); n >= largeMemoryPercent && a.MemoryBudgetBytes > 0 {
		memory = fmt.Sprintf("holds %d %% of the memory budget", n)
	}
	if w.KeyWatchers > many {
		watchers = fmt.Sprintf("watches %s single keys: consider one prefix watch instead", humanize.Comma(w.KeyWatchers))
	}
	return join(work, memory, listNote(a, w, "lists %s keys %s, without a limit"), watchers)
}

// GroupNote returns the note for a row of a.Groups.
func GroupNote(a *keelsonv1.TopResponse, w *keelsonv1.Work) string {
	return listNote(a, w, "is listed without a limit: %s keys %s")
}

// KeyNote returns the note for a row of a.Keys.
func KeyNote(a *keelsonv1.TopResponse, w *keelsonv1.Work) string {
	return join(writeNote(a, w), GroupNote(a, w))
}

// Notes returns the remarks that apply to the whole cluster rather than to a single row.
func Notes(a *keelsonv1.TopResponse) (all []string) {
	if n := Share(a.Total.Leases, a.Total.Requests); n > 50 && frequent(a, a.Total.Requests, busyRequests) {
		all = append(all, fmt.Sprintf("%d %% of the requests are for leases: use longer TTLs, or fewer leases", n))
	}
	if a.SingleKeyLeases > many {
		all = append(
			all,
			humanize.Comma(a.SingleKeyLeases)+" leases have one key each: keys that expire together can share a lease",
		)
	}
	return all
}

func writeNote(a *keelsonv1.TopResponse, w *keelsonv1.Work) string {
	writes := func(w *keelsonv1.Work) int64 { return w.Puts + w.Txns + w.Deletes }
	if !frequent(a, writes(a.Total), busyRequests) {
		return ""
	}
	if n := Share(writes(w), writes(a.Total)); n > 20 {
		return fmt.Sprintf("gets %d %% of the writes", n)
	}
	if n := Share(w.WrittenBytes, a.Total.WrittenBytes); n > 20 {
		return fmt.Sprintf("gets %d %% of the written bytes", n)
	}
	return ""
}

// listNote formats the size and frequency of large lists using the given format string.
func listNote(a *keelsonv1.TopResponse, w *keelsonv1.Work, format string) string {
	if w.LargeLists == 0 {
		return ""
	}
	often := "once"
	if w.LargeLists > 1 {
		often = fmt.Sprintf("every %.2g s", a.Seconds/float64(w.LargeLists))
	}
	return fmt.Sprintf(format, humanize.Comma(w.LargeListKeys/w.LargeLists), often)
}

func frequent(a *keelsonv1.TopResponse, n int64, perSecond float64) bool {
	return float64(n) >= perSecond*max(a.Seconds, 1)
}

func join(notes ...string) string {
	return strings.Join(slices.DeleteFunc(notes, func(s string) bool { return s == "" }), "; ")
}
