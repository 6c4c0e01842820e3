package lostquorum

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
)

// numberWords spells out small numbers for use in sentences.
var numberWords = []string{"no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine"}

func word(n int) string {
	if n >= 0 && n < len(numberWords) {
		return numberWords[n]
	}
	return fmt.Sprint(n)
}

// lostVoters says how many voters no longer have their raft logs.
func (p *Plan) lostVoters() string {
	verb, state := "are", "gone"
	if p.LostVoters == 1 {
		verb = "is"
	}
	isDamaged := func(s Survived) bool { return !s.Log && !s.IsLearner && !s.Removed }
	if isDamaged(p.Survivor) || slices.ContainsFunc(p.Others, isDamaged) {
		state = "gone or damaged"
	}
	text := fmt.Sprintf("%s of %s voters %s %s", word(p.LostVoters), word(p.Voters), verb, state)
	return strings.ToUpper(text[:1]) + text[1:]
}

// MayBeLost describes which acknowledged writes may be lost.
func (p *Plan) MayBeLost() string {
	own, kept := p.Survivor.Name, humanize.Comma(p.KeptRevision)
	switch {
	case p.NothingLost && p.LostVoters == 0:
		return fmt.Sprintf("No acknowledged writes are lost. Every voter still has its raft log, and %s has all the writes.",
			own)
	case p.NothingLost:
		return fmt.Sprintf(
			"No acknowledged writes are lost. %s, but each of those writes reached a survivor, and %s has them all.",
			p.lostVoters(),
			own,
		)
	case p.Backup != nil:
		return fmt.Sprintf(
			"Any writes after revision %s are lost. The backup ends at that revision, %s revisions ahead of %s, "+
				"and replaces the data on %s.",
			kept,
			humanize.Comma(p.KeptRevision-p.Survivor.Revision),
			own,
			own,
		)
	case p.Survivor.LogMissing:
		return fmt.Sprintf(
			"Any writes after revision %s are lost, because the raft log of %s is missing and its last checkpoint "+
				"ends there. There is no way to tell how many there were.",
			kept,
			own,
		)
	case p.Survivor.Removed:
		return fmt.Sprintf(
			"All writes after revision %s are lost, because %s was removed from the cluster at that point.",
			humanize.Comma(p.Survivor.Revision),
			own,
		)
	}
	return fmt.Sprintf(
		"%s. Every acknowledged write up to revision %s is kept. Later writes are lost if they reached only the "+
			"missing members; there is no way to tell how many did.",
		p.lostVoters(),
		kept,
	)
}

// WillHappen describes what `etcdutl recover apply` does.
func (p *Plan) WillHappen() string {
	text := fmt.Sprintf(
		"%s becomes a single-member cluster with a new cluster ID, so that old members cannot rejoin by accident. "+
			"The revision jumps to %s and older revisions are marked as compacted, so clients must reload their data.",
		p.Survivor.Name,
		humanize.Comma(p.NewRevision),
	)
	for _, o := range p.Others {
		text += fmt.Sprintf(" %s rejoins with an empty data directory.", o.Name)
	}
	return text + " Old data directories are kept next to the new ones."
}
