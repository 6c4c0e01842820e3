package config

import (
	"slices"
	"strings"
)

// InitialCluster maps the name of each initial member to its peer URLs.
type InitialCluster map[string]URLs

// ParseInitialCluster parses a list of the form "name=url,name=url". A name that is repeated gets several
// URLs. Empty elements are skipped.
func ParseInitialCluster(s string) (InitialCluster, error) {
	texts := map[string][]string{}
	var order []string
	for part := range strings.SplitSeq(s, ",") {
		if part == "" {
			continue
		}
		name, u, _ := strings.Cut(part, "=")
		if texts[name] == nil {
			order = append(order, name)
		}
		texts[name] = append(texts[name], u)
	}
	ic := InitialCluster{}
	for _, name := range order {
		us, err := ParseURLs(texts[name])
		if err != nil {
			return nil, err
		}
		ic[name] = us
	}
	return ic, nil
}

// String returns the form that ParseInitialCluster parses, sorted.
func (ic InitialCluster) String() string {
	var pairs []string
	for name, us := range ic {
		for _, u := range us.Strings() {
			pairs = append(pairs, name+"="+u)
		}
	}
	slices.Sort(pairs)
	return strings.Join(pairs, ",")
}

// HasDuplicateURL reports whether a URL occurs twice.
func (ic InitialCluster) HasDuplicateURL() bool {
	seen := map[string]bool{}
	for _, us := range ic {
		for _, u := range us.Strings() {
			if seen[u] {
				return true
			}
			seen[u] = true
		}
	}
	return false
}
