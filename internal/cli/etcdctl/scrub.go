package etcdctl

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	keelsonv1 "keelson/api/keelson/v1"
)

func scrubCommand(c *ctl) *cobra.Command {
	var cluster bool
	status := operationsCommand(
		c,
		"status",
		"Shows when the last scrub finished and what it found",
		"scrub",
		&cluster,
		func(ctx context.Context, o keelsonv1.OperationsClient, endpoint string) (scrubStatus, error) {
			s, err := o.ScrubStatus(ctx, &keelsonv1.ScrubStatusRequest{})
			return scrubStatus{endpoint, s}, err
		},
		func(all []scrubStatus) error { return c.out.print(scrubResult(all)) },
	)
	now := operationsCommand(c, "now", "Starts a background scrub of all files", "scrub", &cluster,
		func(ctx context.Context, o keelsonv1.OperationsClient, endpoint string) (scrubStart, error) {
			r, err := o.ScrubNow(ctx, &keelsonv1.ScrubNowRequest{})
			return scrubStart{endpoint, r}, err
		}, func(all []scrubStart) error { return c.out.print(scrubStarts(all)) })
	cmd := group("scrub <subcommand>", "Checks the members' files for corruption", status, now)
	cmd.PersistentFlags().BoolVar(&cluster, "cluster", false, "use the client URLs of all members")
	return cmd
}

type scrubStatus struct {
	Endpoint string
	Status   *keelsonv1.ScrubStatusResponse
}

type scrubResult []scrubStatus

func (a scrubResult) value() any { return a }

func (a scrubResult) simple(w *simpleWriter) {
	header, rows := a.table()
	w.columns(append([][]string{header}, rows...))
	for _, one := range a {
		for _, d := range one.Status.Damage {
			w.printf(
				"\n%s %s: %s is damaged at byte %d: %s; %s\n",
				one.Endpoint,
				minute(d.UnixMs),
				d.File,
				d.Offset,
				d.Reason,
				cmp.Or(d.Repair, "not repaired"),
			)
		}
	}
}

func (a scrubResult) table() (header []string, rows [][]string) {
	for _, one := range a {
		s := one.Status
		next := minute(s.NextUnixMs)
		if s.Reading {
			next = fmt.Sprintf("now, %d %% done", s.Percent)
		}
		rows = append(rows, []string{one.Endpoint, minute(s.CompleteUnixMs), next, strconv.Itoa(len(s.Damage)), equality(s)})
	}
	return []string{"ENDPOINT", "ALL READ", "NEXT", "DAMAGE", "EQUAL TO OTHERS"}, rows
}

// equality describes whether a member's data matches the other members' data.
func equality(s *keelsonv1.ScrubStatusResponse) string {
	switch {
	case len(s.Different) > 0:
		return "NO"
	case s.EqualIndex == 0:
		return "-"
	}
	return fmt.Sprintf("at index %d", s.EqualIndex)
}

// minute formats a Unix time in milliseconds, to the minute. It returns "never" for 0.
func minute(unixMs int64) string {
	if unixMs == 0 {
		return "never"
	}
	return time.UnixMilli(unixMs).UTC().Format("2006-01-02 15:04 UTC")
}

func (a scrubResult) fields(w *fieldsWriter) {
	for _, one := range a {
		s := one.Status
		w.quoted("Endpoint", one.Endpoint)
		w.id("MemberID", s.MemberId)
		w.field("CompleteUnixMs", s.CompleteUnixMs)
		w.field("NextUnixMs", s.NextUnixMs)
		w.field("Reading", s.Reading)
		w.field("Percent", s.Percent)
		w.field("EqualIndex", s.EqualIndex)
		w.field("EqualUnixMs", s.EqualUnixMs)
		for _, id := range s.Different {
			w.id("Different", id)
		}
		for _, d := range s.Damage {
			w.quoted("File", d.File)
			w.field("Offset", d.Offset)
			w.field("FoundUnixMs", d.UnixMs)
			w.quoted("Reason", d.Reason)
			w.quoted("Repair", d.Repair)
		}
		w.blank()
	}
}

type scrubStart struct {
	Endpoint string
	Scrub    *keelsonv1.ScrubNowResponse
}

type scrubStarts []scrubStart

func (a scrubStarts) value() any { return a }

func (a scrubStarts) simple(w *simpleWriter) {
	for _, one := range a {
		w.printf("%s has started a scrub\n", one.Endpoint)
	}
}

func (a scrubStarts) table() (header []string, rows [][]string) {
	for _, one := range a {
		rows = append(rows, []string{one.Endpoint})
	}
	return []string{"ENDPOINT"}, rows
}

func (a scrubStarts) fields(w *fieldsWriter) {
	for _, one := range a {
		w.quoted("Endpoint", one.Endpoint)
		w.id("MemberID", one.Scrub.MemberId)
		w.blank()
	}
}
