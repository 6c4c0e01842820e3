package console

import (
	"cmp"
	"context"
	"slices"

	"github.com/dustin/go-humanize/english"

	keelsonv1 "keelson/api/keelson/v1"
)

// checksResponse holds the results of the checks that are too expensive to run for every overview. A
// check that the user may not run, or that the cluster does not support, appears in neither list.
type checksResponse struct {
	Problems []problem `json:"problems"`
	Passed   []string  `json:"passed"`
}

func checks(ctx context.Context, x *call, _ none) (any, error) {
	a := &checksResponse{Problems: []problem{}, Passed: []string{}}
	x.memberTimeout *= 4 // no page waits for these checks, and a member with a failing disk is slow
	scrubs, err := askOperations[*keelsonv1.ScrubStatusResponse](ctx, x, "ScrubStatus", &keelsonv1.ScrubStatusRequest{})
	if err == nil {
		a.scrub(scrubs)
	} else if asAPIError(err).Kind == "unavailable" {
		return nil, err // the page keeps its previous results
	}
	request := &keelsonv1.EncryptionStatusRequest{}
	if all, err := askOperations[*keelsonv1.EncryptionStatusResponse](ctx, x, "EncryptionStatus", request); err == nil {
		a.encryption(all)
	}
	if b, err := x.backupStatus(ctx); err == nil {
		a.backups(b)
	}
	return a, nil
}

func (a *checksResponse) warn(short, sentence, context string, next step) {
	a.Problems = append(
		a.Problems,
		problem{Level: levelWarning, Short: short, Sentence: sentence, Context: printable(context), Steps: []step{next}},
	)
}

func (a *checksResponse) scrub(all []memberResult[*keelsonv1.ScrubStatusResponse]) {
	var damaged, different []string
	compared := true
	for _, m := range all {
		if slices.ContainsFunc(m.Response.GetDamage(), func(d *keelsonv1.Damage) bool { return d.Repair == "" }) {
			damaged = append(damaged, m.Name)
		}
		if len(m.Response.GetDifferent()) > 0 {
			different = append(different, m.Name)
		}
		compared = compared && m.Response.GetEqualIndex() > 0
	}
	next := step{
		Title:   "Review the findings.",
		Text:    "If a member cannot repair itself, replace it.",
		Command: "etcdctl scrub status --cluster",
	}
	if len(damaged) > 0 {
		a.warn(
			"Damaged files",
			"Damaged files were found on "+english.WordSeries(damaged, "and")+".",
			"The damage has not been repaired.",
			next,
		)
	} else {
		a.Passed = append(a.Passed, "No unrepaired damage has been found.")
	}
	if len(different) > 0 {
		a.warn(
			"Data differs",
			"The members do not have the same data.",
			"The difference was detected by "+english.WordSeries(different, "and")+".",
			next,
		)
	} else if compared {
		a.Passed = append(a.Passed, "All members had the same data when they last compared it.")
	}
}

func (a *checksResponse) encryption(all []memberResult[*keelsonv1.EncryptionStatusResponse]) {
	reached := 0
	for _, m := range all {
		if why := m.Response.GetSourceError(); why != "" {
			a.warn(
				"No encryption key",
				m.Name+" cannot get its encryption key and would fail to restart.",
				why,
				step{
					Title:   "Restore access to the key source.",
					Text:    "Do not restart the member until then.",
					Command: "etcdctl encryption status --cluster",
				},
			)
		} else if m.Response.GetState() != keelsonv1.EncryptionStatusResponse_OFF {
			reached++
		}
	}
	if reached == len(all) {
		a.Passed = append(a.Passed, "All members can get their encryption key.")
	}
}

func (a *checksResponse) backups(b *keelsonv1.BackupStatusResponse) {
	why := cmp.Or(b.Error, b.RemovalError)
	next := step{
		Title:   "Test the backup repository.",
		Text:    "This command reports what is wrong.",
		Command: "etcdctl backup check",
	}
	switch {
	case b.Error != "":
		a.warn("Backups failing", "Backups cannot be written.", why, next)
	case len(b.Problems) > 0:
		a.warn("Backups incomplete", "A restore may fail or be incomplete.", b.Problems[0], next)
	case why != "":
		a.warn("Backups piling up", "Old backups cannot be removed.", why, next)
	case b.BaseUnixMs > 0:
		a.Passed = append(a.Passed, "Backups are being written.")
	}
}
