package console

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
)

// TestSearchOnEtcd checks that a search that is continued until it ends finds each readable match once, whether it
// stops for the number of rows or for the time.
func TestSearchOnEtcd(t *testing.T) {
	c := &sortedKeys{may: func(key string) bool { return key[0] != 'b' }}
	var want []string
	for i := range 3000 {
		key := fmt.Sprintf("%c/%04d", 'a'+i/1000, i)
		c.keys = append(c.keys, key)
		if c.may(key) && strings.Contains(key, "7") {
			want = append(want, key)
		}
	}
	for _, tick := range []time.Duration{0, 3 * time.Second} {
		x, now := callOn(c), time.Time{}
		x.now = func() time.Time {
			now = now.Add(tick)
			return now
		}
		x.readable.Store(&readable{spans: []span{prefixSpan("a"), prefixSpan("c")}, at: now.Add(time.Hour)})
		var got []string
		for q := (searchRequest{Text: "7"}); ; {
			response, err := search(t.Context(), x, q)
			if err != nil {
				t.Fatal(err)
			}
			a := response.(*searchResponse)
			maxRows := searchRows
			if tick > 0 {
				maxRows = firstPageKeys
			}
			if len(a.Rows) > maxRows || !a.LiveOnly {
				t.Fatalf("tick %v: got %d rows with LiveOnly=%v, want at most %d and true", tick, len(a.Rows), a.LiveOnly, maxRows)
			}
			for _, row := range a.Rows {
				got = append(got, string(row.Path))
			}
			q.From = a.Next
			if a.Next == "" {
				break
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("tick %v: found %d keys, want the %d readable matches in order", tick, len(got), len(want))
		}
	}
}

func TestTreeOfNamespace(t *testing.T) {
	c := &sortedKeys{may: func(string) bool { return true }, keys: []string{
		"/registry/health", "/registry/pods/web/a", "/registry/pods/web/b", "/registry/pods/web2/a",
		"/registry/secrets/db/web", "/registry/services/specs/web/a",
	}}
	a, err := callOn(c).treeLevel(t.Context(), treeRequest{Prefix: kubernetesPrefix, Kinds: true, Namespace: "web"})
	const want = "[{/registry/pods/web/ pods true 2} {/registry/services/specs/web/ services true 1}]"
	if err != nil || fmt.Sprint(a.Rows) != want {
		t.Errorf("tree = %v, %v; want rows %s", a, err, want)
	}
}

func TestTargetsOfSpaceRows(t *testing.T) {
	for _, c := range []struct {
		by, name string
		kind     bool
		want     keysAddress
	}{
		{"", "configmaps", true, keysAddress{Prefix: "/registry/configmaps/"}},
		{"", "nodes", true, keysAddress{Prefix: "/registry/minions/"}},
		{"", "/a/", false, keysAddress{Prefix: "/a/"}},
		{"", "/a", false, keysAddress{Key: "/a"}},
		{"", `"/\xff/"`, false, keysAddress{Prefix: "/\xff/"}},
		{"", "(others)", false, keysAddress{Prefix: "/"}},
		{"key", "/a/", false, keysAddress{Key: "/a/"}},
		{"key", `"/\x00long"...`, false, keysAddress{Prefix: "/\x00long"}},
		{"namespace", "web", false, keysAddress{Namespace: "web"}},
		{"namespace", "(no namespace)", false, keysAddress{Prefix: "/"}},
	} {
		got := usageRequest{Prefix: "/", By: c.by}.targetOf(&keelsonv1.UsageGroup{Name: c.name, Kind: c.kind})
		if got != c.want {
			t.Errorf("the row %s by %q leads to %+v, want %+v", c.name, c.by, got, c.want)
		}
	}
}
