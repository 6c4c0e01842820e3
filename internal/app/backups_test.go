package app

import (
	"testing"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

// TestOnDuty checks that exactly one member makes the backups, even while etcd leads.
func TestOnDuty(t *testing.T) {
	voters := []membership.Member{{ID: 1}, {ID: 2}, {ID: 3}}
	for _, c := range []struct {
		name         string
		leader, want base.MemberID
		keelson      []base.MemberID // the connected Keelson members
	}{
		{"a member of Keelson leads", 3, 3, []base.MemberID{1, 2, 3}},
		{"etcd leads", 1, 2, []base.MemberID{2, 3}},
		{"etcd leads and one is away", 1, 3, []base.MemberID{3}},
		{"no leader", 0, 0, []base.MemberID{1, 2, 3}},
	} {
		for _, own := range c.keelson {
			got := isOnDuty(own, c.leader, voters, func(id base.MemberID) bool {
				for _, k := range c.keelson {
					if k == id && k != own { // a member is not connected to itself
						return true
					}
				}
				return false
			})
			if got != (own == c.want) {
				t.Errorf("%s: isOnDuty(%d) = %v, want true only for member %v", c.name, own, got, c.want)
			}
		}
	}
}
