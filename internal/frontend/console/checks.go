package console

import (
	"cmp"
	"context"
	"slices"

	"github.com/dustin/go-humanize/english"

	keelsonv1 "keelson/api/keelson/v1"
)

// checksAnswer has what costs too much for each overview. A check that the user or the cluster cannot
// make is in neither list.
type checksAnswer struct {
	Problems []problem `json:"problems"`
	Passed   []string  `json:"passed"`
}

func checks(ctx context.Context, x *call, _ none) (any, error) {
	a := &checksAnswer{Problems: []problem{}, Passed: []string{}}
	x.memberTimeout *= 4 // no page waits for this, and a member with a bad disk is slow
	if all, err := askOperations[*keelsonv1.ScrubStatusResponse](
		ctx,
		x,
		"ScrubStatus",
		&keelsonv1.ScrubStatusRequest{},
	); err == nil {
		a.scrub(all)
	} else if asAPIError(
		err,
	).Kind == "unavailable" {
		return nil, err // the page keeps what it has
	}
	if all, err := askOperations[*keelsonv1.EncryptionStatusResponse](
		ctx,
		x,
		"EncryptionStatus",
		&keelsonv1.EncryptionStatusRequest{},
	); err == nil {
		a.encryption(all)
	}
	if b, err := x.backupStatus(ctx); err == nil {
		a.backups(b)
	}
	return a, nil
}

func (a *checksAnswer) warn(short, sentence, context string, next step) {
	a.Problems = append(
		a.Problems,
		problem{Level: lookAtIt, Short: short, Sentence: sentence, Context: printable(context), Steps: []step{next}},
	)
}

func (a *checksAnswer) scrub(all []answerOf[*keelsonv1.ScrubStatusResponse]) {
	var damaged, different []string
	compared := true
	for _, m := range all {
		if slices.ContainsFunc(m.Answer.GetDamage(), func(d *keelsonv1.Damage) bool { return d.Repair == "" }) {
			damaged = append(damaged, m.Name)
		}
		if len(m.Answer.GetDifferent()) > 0 {
			different = append(different, m.Name)
		}
		compared = compared && m.Answer.GetEqualIndex() > 0
	}
	next := step{
		Title:   "See what was found.",
		Text:    "Replace a member that cannot repair itself.",
		Command: "etcdctl scrub status --cluster",
	}
	if len(damaged) > 0 {
		a.warn(
			"Damaged files",
			"Files of "+english.WordSeries(damaged, "and")+" are damaged.",
			"The damage has not been repaired.",
			next,
		)
	} else {
		a.Passed = append(a.Passed, "No file is known to be damaged.")
	}
	if len(different) > 0 {
		a.warn(
			"Data differs",
			"The members do not have the same data.",
			"Found by "+english.WordSeries(different, "and")+".",
			next,
		)
	} else if compared {
		a.Passed = append(a.Passed, "All members had the same data when they last compared it.")
	}
}

func (a *checksAnswer) encryption(all []answerOf[*keelsonv1.EncryptionStatusResponse]) {
	reached := 0
	for _, m := range all {
		if why := m.Answer.GetSourceError(); why != "" {
			a.warn(
				"No encryption key",
				m.Name+" cannot get its encryption key, and could not start again.",
				why,
				step{
					Title:   "Bring the source of the key back.",
					Text:    "Do not restart the member before.",
					Command: "etcdctl encryption status --cluster",
				},
			)
		} else if m.Answer.GetState() != keelsonv1.EncryptionStatusResponse_OFF {
			reached++
		}
	}
	if reached == len(all) {
		a.Passed = append(a.Passed, "All members can get their encryption key.")
	}
}

func (a *checksAnswer) backups(b *keelsonv1.BackupStatusResponse) {
	why := cmp.Or(b.Error, b.RemovalError)
	next := step{Title: "Try the repository.", Text: "This names what is missing.", Command: "etcdctl backup check"}
	switch {
	case b.Error != "":
		a.warn("Backups fail", "Backups cannot be written.", why, next)
	case why != "":
		a.warn("Backups grow", "Old backups cannot be removed.", why, next)
	case b.BaseUnixMs > 0:
		a.Passed = append(a.Passed, "Backups are written.")
	}
}
