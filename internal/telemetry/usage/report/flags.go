package report

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/pflag"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
)

// Flags holds the flags of the du command.
type Flags struct {
	by, sort, delimiter, kubernetes string
	depth, rows                     int
	keys                            bool
	prefix                          string         // the request's prefix as text; it is stripped from displayed names
	set                             *pflag.FlagSet // set by Register
}

// Register adds the flags to a command's flag set.
func (f *Flags) Register(to *pflag.FlagSet) {
	f.set = to
	to.StringVar(&f.by, "by", "", "set to 'namespace' to group Kubernetes keys by namespace instead of by kind")
	to.IntVar(&f.depth, "depth", 0, "group by this many key components after the prefix")
	to.StringVar(&f.delimiter, "delimiter", "/", "separator between key components")
	to.BoolVar(&f.keys, "keys", false, "show the largest keys, counting all their versions")
	to.StringVar(&f.sort, "sort", "size", "sort by size, live, history, keys, versions or name")
	to.IntVarP(&f.rows, "rows", "n", 20, "number of rows, at most 1000")
	to.StringVar(&f.kubernetes, "kubernetes-prefix", "/registry/", "prefix under which Kubernetes stores its keys")
}

// orders are the values of --sort.
var orders = map[string]func(a, b *keelsonv1.UsageGroup) int{
	"size":     func(a, b *keelsonv1.UsageGroup) int { return cmp.Compare(size(b), size(a)) },
	"live":     func(a, b *keelsonv1.UsageGroup) int { return cmp.Compare(b.LiveBytes, a.LiveBytes) },
	"history":  func(a, b *keelsonv1.UsageGroup) int { return cmp.Compare(b.HistoryBytes, a.HistoryBytes) },
	"keys":     func(a, b *keelsonv1.UsageGroup) int { return cmp.Compare(b.Keys, a.Keys) },
	"versions": func(a, b *keelsonv1.UsageGroup) int { return cmp.Compare(b.Versions, a.Versions) },
	"name":     func(a, b *keelsonv1.UsageGroup) int { return cmp.Compare(a.Name, b.Name) },
}

func size(g *keelsonv1.UsageGroup) int64 { return g.LiveBytes + g.HistoryBytes }

// Request returns the request for the keys that have the given prefix.
func (f *Flags) Request(prefix string) (*keelsonv1.UsageRequest, error) {
	switch {
	case f.by != "" && f.by != "namespace":
		return nil, fmt.Errorf("--by must be namespace, not %q", f.by)
	case orders[f.sort] == nil:
		return nil, fmt.Errorf("--sort must be size, live, history, keys, versions or name, not %q", f.sort)
	case f.rows < 1 || f.depth < 0 || f.delimiter == "" || f.kubernetes == "":
		return nil, fmt.Errorf("-n must be at least 1, --depth must not be negative, " +
			"and --delimiter and --kubernetes-prefix must not be empty")
	}
	f.prefix = safetext.Key([]byte(prefix))
	r := &keelsonv1.UsageRequest{
		Prefix:           []byte(prefix),
		Depth:            int32(f.depth),
		Delimiter:        f.delimiter,
		ByNamespace:      f.by != "",
		KubernetesPrefix: f.kubernetes,
	}
	if f.keys {
		r.LargestKeys = int32(f.rows)
	}
	return r, nil
}

// Sort sorts the groups of a response according to --sort.
func (f *Flags) Sort(a *keelsonv1.UsageResponse) { slices.SortStableFunc(a.Groups, orders[f.sort]) }
