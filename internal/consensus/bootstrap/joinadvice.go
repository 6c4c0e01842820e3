package bootstrap

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"keelson/internal/base/errs"
	"keelson/internal/base/safetext"
	"keelson/internal/state/membership"
)

// noMemberResponded returns the error for a joining member that got the member list from none of the URLs. The last
// argument is the error of the last URL.
func noMemberResponded(urls []string, last error) error {
	advice := &errs.Advice{Err: errors.New("could not retrieve cluster information from the given URLs")}
	if len(urls) == 0 {
		advice.Cause = "cannot join a cluster, because --initial-cluster lists no other member"
		advice.Next = "use the value that etcdctl member add printed"
		return advice
	}
	url := urls[len(urls)-1]
	advice.Cause = fmt.Sprintf("cannot join, because no other member in --initial-cluster responded (%s: %v)", url, last)
	advice.Next = "check that the members are running at these peer URLs"
	if strings.HasPrefix(url, "https:") || strings.HasPrefix(url, "unixs:") {
		advice.Next += ", and that this member has certificates from their CA " +
			"(--certs-dir, or --peer-cert-file, --peer-key-file and --peer-trusted-ca-file)"
	}
	return advice
}

// membersDiffer adds advice to err, which says that the configured members differ from the running cluster's.
func (s *starter) membersDiffer(err error, configured, existing []membership.Member) error {
	var entries []string
	added := false
	for _, m := range existing {
		name := m.Name // empty until the member has started
		for _, c := range configured {
			if slices.Equal(slices.Sorted(slices.Values(c.PeerURLs)), slices.Sorted(slices.Values(m.PeerURLs))) {
				name = cmp.Or(name, c.Name)
				added = added || c.Name == s.cfg.Name
			}
		}
		for _, url := range m.PeerURLs {
			entries = append(entries, cmp.Or(name, m.ID.String())+"="+url)
		}
	}
	slices.Sort(entries)
	list := safetext.Escape(strings.Join(entries, ","))
	if !added {
		return &errs.Advice{
			Err:   err,
			Cause: fmt.Sprintf("no member of the running cluster (%s) has this member's peer URLs", list),
			Next:  "add this member with etcdctl member add if you have not, and use the settings that it prints",
		}
	}
	return &errs.Advice{
		Err:   err,
		Cause: "--initial-cluster does not match the members of the running cluster",
		Next:  "use --initial-cluster=" + list,
	}
}
