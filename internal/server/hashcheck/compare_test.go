package hashcheck

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/mvcc"
)

func responded(id base.MemberID, hash uint32, compact, revision int64) peerHash {
	return peerHash{id: id, reply: peerapi.HashKVReply{Hash: hash, CompactRevision: compact, Revision: revision}}
}

func silent(id base.MemberID) peerHash { return peerHash{id: id, err: errors.New("no response")} }

func TestCompareWithLeader(t *testing.T) {
	own := mvcc.KVHash{Hash: 7, CompactRev: 5, Revision: 10}
	for _, c := range []struct {
		name  string
		after mvcc.KVHash
		now   int64
		peers []peerHash
		want  string // members that differ, in order
	}{
		{"all equal", own, 10, []peerHash{responded(2, 7, 5, 10), responded(3, 7, 5, 10)}, ""},
		{"writes went on", mvcc.KVHash{Hash: 8, CompactRev: 5, Revision: 12}, 12, []peerHash{responded(2, 7, 5, 12)}, ""},
		{"a compaction went on", mvcc.KVHash{Hash: 8, CompactRev: 9, Revision: 10}, 10, []peerHash{responded(2, 6, 9, 10)}, ""},
		{"no responses", own, 10, []peerHash{silent(2), silent(3)}, ""},
		{"other data", own, 10, []peerHash{responded(2, 7, 5, 10), responded(3, 9, 5, 10)}, "3"},
		{"other data under an older compaction proves nothing", own, 10, []peerHash{responded(2, 9, 4, 10)}, ""},
		{"ahead of the leader", own, 10, []peerHash{responded(2, 7, 5, 11)}, "2"},
		{"compacted ahead of the leader", own, 10, []peerHash{responded(2, 9, 6, 10)}, "2"},
		{"two differ", own, 10, []peerHash{responded(2, 8, 5, 10), responded(3, 9, 5, 10)}, "2 3"},
		{"the leader's own changed", mvcc.KVHash{Hash: 8, CompactRev: 5, Revision: 10}, 10, nil, "1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got []string
			for _, s := range compareWithLeader(1, own, c.after, c.now, c.peers) {
				got = append(got, s.member.String())
			}
			if g := strings.Join(got, " "); g != c.want {
				t.Fatalf("found %q, want %q", g, c.want)
			}
		})
	}
}

func TestCompareAll(t *testing.T) {
	own := mvcc.KVHash{Hash: 7, CompactRev: 5, Revision: 10}
	for _, c := range []struct {
		name       string
		peers      []peerHash
		conclusive bool
		majority   bool
		groups     string
	}{
		{"all equal", []peerHash{responded(2, 7, 5, 10), responded(3, 7, 5, 10)}, true, false, "[]"},
		{"one is silent", []peerHash{responded(2, 7, 5, 10), silent(3)}, false, false, "[]"},
		{"one compacted from elsewhere", []peerHash{responded(2, 7, 5, 10), responded(3, 1, 4, 10)}, false, false, "[]"},
		{"one differs", []peerHash{responded(2, 7, 5, 10), responded(3, 9, 5, 10)}, true, true, "[{9 [3]}]"},
		{"the leader differs", []peerHash{responded(2, 9, 5, 10), responded(3, 9, 5, 10)}, true, true, "[{7 [1]}]"},
		{"all differ", []peerHash{responded(2, 8, 5, 10), responded(3, 9, 5, 10)}, true, false, "[{7 [1]} {8 [2]} {9 [3]}]"},
		{"two against two", []peerHash{responded(2, 7, 5, 10), responded(3, 9, 5, 10), responded(4, 9, 5, 10)}, true, false, "[{7 [1 2]} {9 [3 4]}]"},
		{"two of five differ, each in its way", []peerHash{responded(2, 7, 5, 10), responded(3, 7, 5, 10), responded(5, 8, 5, 10), responded(4, 9, 5, 10)}, true, true, "[{9 [4]} {8 [5]}]"},
		{"no majority among those who responded", []peerHash{responded(2, 9, 5, 10), silent(3)}, true, false, "[{7 [1]} {9 [2]}]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := compareAll(1, own, c.peers)
			if g := fmt.Sprint(r.different); r.conclusive != c.conclusive || r.majority != c.majority || g != c.groups {
				t.Fatalf(
					"compareAll: got conclusive %v, majority %v, groups %s; want %v, %v, %s",
					r.conclusive,
					r.majority,
					g,
					c.conclusive,
					c.majority,
					c.groups,
				)
			}
		})
	}
}

func TestAgreement(t *testing.T) {
	own := mvcc.KVHash{Hash: 7, CompactRev: 5, Revision: 10}
	for _, c := range []struct {
		name  string
		peers []peerHash
		want  Agreement
	}{
		{"alone", nil, Agreement{1, 1, false}},
		{"all equal", []peerHash{responded(2, 7, 5, 10), responded(3, 7, 5, 10)}, Agreement{3, 3, false}},
		{"one is silent, one has compacted more", []peerHash{silent(2), responded(3, 8, 6, 10)}, Agreement{1, 3, false}},
		{"another one is wrong", []peerHash{responded(2, 7, 5, 10), responded(3, 8, 5, 10)}, Agreement{2, 3, false}},
		{"this one is wrong", []peerHash{responded(2, 8, 5, 10), responded(3, 8, 5, 10)}, Agreement{1, 3, true}},
		{"one of two is wrong", []peerHash{responded(2, 8, 5, 10), silent(3)}, Agreement{1, 3, false}},
	} {
		if got := agreementOf(1, own, c.peers); got != c.want {
			t.Errorf("%s: agreementOf = %+v, want %+v", c.name, got, c.want)
		}
	}
}
