package usage

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	keelsonv1 "keelson/api/keelson/v1"
)

// groupsOf returns "NAME=KEYS" for each group, sorted by name.
func groupsOf(r *keelsonv1.UsageRequest, keys ...string) string {
	t := New(r)
	for _, key := range slices.Sorted(slices.Values(keys)) {
		t.Add([]byte(key), Sizes{Live: 1, Versions: 1})
	}
	var a keelsonv1.UsageResponse
	t.Fill(&a)
	found := map[string]int64{}
	for _, g := range a.Groups {
		found[g.Name] = g.Keys
	}
	var out []string
	for _, name := range slices.Sorted(maps.Keys(found)) {
		out = append(out, fmt.Sprintf("%s=%d", name, found[name]))
	}
	return strings.Join(out, " ")
}

func TestGroups(t *testing.T) {
	kubernetes := []string{
		"/registry/apiregistration.k8s.io/apiservices/v1.apps",
		"/registry/clusterroles/admin",
		"/registry/configmaps/a/x",
		"/registry/configmaps/a/y",
		"/registry/configmaps/b/x",
		"/registry/example.com/widgets/a/w",
		"/registry/masterleases/10.0.0.1",
		"/registry/minions/n1",
		"/registry/ranges/serviceips",
		"/registry/services/endpoints/a/s",
		"/registry/services/specs/a/s",
		"/registry/strange",
		"compact_rev_key",
	}
	plain := []string{"/x/y", "/x/z", "app/a/b/c", "app/a/b/d", "app/a/e", "app/f", "app:g", "greeting"}
	for _, c := range []struct {
		r    *keelsonv1.UsageRequest
		keys []string
		want string
	}{
		{&keelsonv1.UsageRequest{}, kubernetes, "apiregistration.k8s.io/apiservices=1 clusterroles=1 compact_rev_key=1 configmaps=3 endpoints=1 example.com/widgets=1 masterleases=1 nodes=1 ranges=1 services=1 strange=1"},
		{&keelsonv1.UsageRequest{ByNamespace: true}, kubernetes, "(no namespace)=7 a=5 b=1"},
		{
			&keelsonv1.UsageRequest{Prefix: []byte("/registry/configmaps/")},
			kubernetes[2:5],
			"/registry/configmaps/a/=2 /registry/configmaps/b/=1",
		},
		{&keelsonv1.UsageRequest{KubernetesPrefix: "/other/"}, kubernetes, "/registry/=12 compact_rev_key=1"},
		{&keelsonv1.UsageRequest{}, plain, "/x/=2 app/=4 app:g=1 greeting=1"},
		{&keelsonv1.UsageRequest{Depth: 2}, plain, "/x/y=1 /x/z=1 app/a/=3 app/f=1 app:g=1 greeting=1"},
		{
			&keelsonv1.UsageRequest{Prefix: []byte("app"), Delimiter: ":"},
			plain[2:7],
			"app/a/b/c=1 app/a/b/d=1 app/a/e=1 app/f=1 app:g=1",
		},
		{&keelsonv1.UsageRequest{Prefix: []byte("app/a"), Depth: 1}, plain[2:5], "app/a/b/=2 app/a/e=1"},
		{&keelsonv1.UsageRequest{}, []string{"", "\x1b[2J/x", "line\nline", "\xff\xfe", strings.Repeat("x", 1<<20)},
			`=1 "\x1b[2J/"=1 "\xff\xfe"=1 "line\nline"=1 ` + strings.Repeat("x", 512) + "...=1"},
	} {
		if got := groupsOf(c.r, c.keys...); got != c.want {
			t.Errorf("groups for request %v:\n%s\nwant:\n%s", c.r, got, c.want)
		}
	}
}

// TestBounds checks that when there are too many groups, the largest are exact and the rest are merged into one.
func TestBounds(t *testing.T) {
	tally := New(&keelsonv1.UsageRequest{})
	const n = 3 * maxCounted
	want := int64(0)
	for i := range n {
		s := Sizes{Live: 10, History: 1, Versions: 2}
		if i%(n/10) == 5 {
			s.Live = int64(1000 + i)
		}
		want += s.Live
		tally.Add(fmt.Appendf(nil, "%08d", i), s)
		if len(tally.groups) > maxCounted {
			t.Fatalf("the tally holds %d groups, want at most %d", len(tally.groups), maxCounted)
		}
	}
	var a keelsonv1.UsageResponse
	tally.Fill(&a)
	sum, keys := int64(0), int64(0)
	for _, g := range a.Groups {
		sum, keys = sum+g.LiveBytes, keys+g.Keys
	}
	if sum != want || a.Total.LiveBytes != want || keys != n || a.Total.Keys != n || a.Total.Versions != 2*n {
		t.Errorf("%d bytes of %d, %d keys, total %v", sum, want, keys, a.Total)
	}
	if len(a.Groups) != maxReported+1 || a.Groups[maxReported].Name != Others || a.Groups[10].LiveBytes != 1005 ||
		a.Groups[11].LiveBytes != 10 {
		t.Errorf("got %d groups with [10] = %v and [11] = %v; want %d (others last), 1005 and 10 live bytes",
			len(a.Groups), a.Groups[10], a.Groups[11], maxReported+1)
	}
}

func TestLargestKeys(t *testing.T) {
	tally := New(&keelsonv1.UsageRequest{LargestKeys: 3})
	for i := range 1000 {
		tally.Add(fmt.Appendf(nil, "%04d", i), Sizes{Live: int64(i * 7 % 1000), History: 1, Versions: 2})
		if len(tally.keys) > 6 {
			t.Fatalf("the tally holds %d keys, want at most 6", len(tally.keys))
		}
	}
	var a keelsonv1.UsageResponse
	tally.Fill(&a)
	if len(a.Groups) != 3 || a.Groups[0].LiveBytes != 999 || a.Groups[1].LiveBytes != 998 ||
		a.Groups[2].LiveBytes != 997 ||
		a.Groups[0].Name != "0857" ||
		a.Total.Keys != 999 {
		t.Errorf("usage = %v, want the 3 largest of 999 keys, starting with 0857", &a)
	}
}
