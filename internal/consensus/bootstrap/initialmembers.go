package bootstrap

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/state/membership"
)

// firstMembers returns the members of a new cluster with their IDs, sorted by ID.
func firstMembers(initial config.InitialCluster, token string) ([]membership.Member, error) {
	var all []membership.Member
	for _, name := range slices.Sorted(maps.Keys(initial)) {
		urls := initial[name].Strings()
		m := membership.Member{ID: membership.NewID(urls, token, nil), PeerURLs: urls, Name: name}
		if m.ID == 0 {
			return nil, fmt.Errorf("cannot use %s as member id", m.ID)
		}
		if slices.ContainsFunc(all, func(o membership.Member) bool { return o.ID == m.ID }) {
			return nil, fmt.Errorf("member exists with identical ID %s", m.ID)
		}
		all = append(all, m)
	}
	sortByID(all)
	return all, nil
}

func sortByID(ms []membership.Member) {
	slices.SortFunc(ms, func(a, b membership.Member) int { return cmp.Compare(a.ID, b.ID) })
}

func clusterID(ms []membership.Member) base.ClusterID {
	ids := make([]base.MemberID, len(ms))
	for i, m := range ms {
		ids[i] = m.ID
	}
	return membership.NewClusterID(ids)
}

// FirstContexts returns the contexts of the first configuration changes in the log of a new
// cluster, in the order of p.Members. They are entries 1 to N of term 1 on every member.
func (p Plan) FirstContexts() ([][]byte, error) {
	contexts := make([][]byte, len(p.Members))
	for i, m := range p.Members {
		var err error
		if contexts[i], err = json.Marshal(m); err != nil {
			return nil, err
		}
	}
	return contexts, nil
}
