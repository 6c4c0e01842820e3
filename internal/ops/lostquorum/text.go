package lostquorum

import (
	"fmt"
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

func areGone(n, of int) string {
	verb := "are"
	if n == 1 {
		verb = "is"
	}
	text := fmt.Sprintf("%s of %s voters %s gone", word(n), word(of), verb)
	return strings.ToUpper(text[:1]) + text[1:]
}

// MayBeLost describes which acknowledged writes may be lost.
func (p *Plan) MayBeLost() string {
	own, kept := p.Survivor.Name, humanize.Comma(p.KeptRevision)
	switch {
	case p.NothingLost:
		return fmt.Sprintf(
			"Nothing that was acknowledged. %s, and each acknowledged write is on a survivor. %s has all of them.",
			areGone(p.LostVoters, p.Voters),
			own,
		)
	case p.Backup != nil:
		return fmt.Sprintf(
			"Writes after revision %s, if there were any. The backup ends there, %s revisions after %s. "+
				"It replaces the data of %s.",
			kept,
			humanize.Comma(p.KeptRevision-p.Survivor.Revision),
			own,
			own,
		)
	case p.Survivor.Removed:
		return fmt.Sprintf(
			"All writes after revision %s: %s was removed from the cluster then.",
			humanize.Comma(p.Survivor.Revision),
			own,
		)
	}
	return fmt.Sprintf(
		"%s. Every acknowledged write up to revision %s is kept. Later ones are lost if only the lost members had them; "+
			"how many these were cannot be known.",
		areGone(p.LostVoters, p.Voters),
		kept,
	)
}

// WillHappen describes what `etcdutl recover apply` does.
func (p *Plan) WillHappen() string {
	text := fmt.Sprintf(
		"%s becomes a cluster of one with a new cluster ID, so that old members cannot come back by accident. "+
			"Revisions jump to %s, and older ones count as compacted: clients read anew.",
		p.Survivor.Name,
		humanize.Comma(p.NewRevision),
	)
	for _, o := range p.Others {
		text += fmt.Sprintf(" %s joins empty.", o.Name)
	}
	return text + " Old data directories are kept next to the new ones."
}
