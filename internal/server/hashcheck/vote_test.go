package hashcheck

import (
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
)

// parseDigests parses a string with one letter for the digest after each entry, starting at entry 1, or "." if the
// member does not have that digest. A leading "!" marks an outvoted member, "+" a member with copied data, and "~"
// digests that began at a different entry.
func parseDigests(text string) peerapi.DigestReply {
	reply := peerapi.DigestReply{Known: true, Outvoted: text[0] == '!', Copied: text[0] == '+'}
	var since base.Index
	if text[0] == '~' {
		since = 1
	}
	for i, sum := range strings.TrimLeft(text, "!~+") {
		if sum != '.' {
			reply.Points = append(reply.Points, peerapi.Digest{Index: base.Index(i + 1), Sum: uint64(sum), Since: since})
		}
	}
	return reply
}

func TestVerdict(t *testing.T) {
	outvoted := verdict{outvoted: true, index: 2}
	for _, c := range []struct {
		name    string
		digests string // this member's digests come first
		learner int    // the 1-based position of a learner
		before  verdict
		want    bool
	}{
		{name: "all equal", digests: "a a a"},
		{name: "one against two", digests: "x a a", want: true},
		{name: "two against one", digests: "a a x"},
		{name: "a tie and an etcd member", digests: "x a ."},
		{name: "two voters", digests: "x a"},
		{name: "all differ", digests: "x y z"},
		{name: "two of five", digests: "x x a a a", want: true},
		{name: "a plurality", digests: "x y z a a"},
		{name: "an outvoted learner", digests: "x a a .", learner: 1, want: true},
		{name: "a learner has no vote", digests: "x a a .", learner: 2},
		{name: "an outvoted member has no vote", digests: "x a !a"},
		{name: "a copy has no vote", digests: "x a +a"},
		{name: "a majority without the copy", digests: "x a a a +a", want: true},
		{name: "a copy replaces one of the majority", digests: "axy abc +..c", before: outvoted, want: true},
		{name: "another beginning", digests: "x ~a ~a"},
		{name: "the others are at different entries", digests: "axyz abc abcd", want: true},
		{name: "equal digests after different entries", digests: "xx a. .a"},
		{name: "the majority is unreachable", digests: "axy . .", before: outvoted, want: true},
		{name: "one of the majority is unreachable", digests: "axy abc .", before: outvoted, want: true},
		{name: "equal only before the divergence", digests: "axy a a", before: outvoted, want: true},
		{name: "equal again", digests: "..c abc .", before: outvoted},
		{name: "the majority falls apart", digests: "axy abc abz", before: outvoted},
		{name: "only outvoted members are left", digests: "axy !abc", before: outvoted},
	} {
		var voters []membership.Member
		var all []peerDigests
		for i, text := range strings.Fields(c.digests) {
			id := base.MemberID(i + 1)
			all = append(all, peerDigests{id: id, reply: parseDigests(text)})
			if i+1 != c.learner {
				voters = append(voters, membership.Member{ID: id})
			}
		}
		if got := c.before.revise(1, all[0].reply, all[1:], voters); got.outvoted != c.want {
			t.Errorf("%s (%s): outvoted is %v, want %v", c.name, c.digests, got.outvoted, c.want)
		}
	}
}
