package observability

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	keelsonv1 "keelson/api/keelson/v1"
)

// TestUsage checks that, whatever the names are, there are at most 51 groups and they add up to the total.
func TestUsage(t *testing.T) {
	m := NewMetrics(prometheus.NewRegistry(), MetricsOptions{})
	var last *keelsonv1.UsageResponse
	m.CollectUsage(func() *keelsonv1.UsageResponse { return last }, true)
	count := func() (groups int, live float64) {
		t.Helper()
		all, err := m.registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range all {
			for _, one := range f.Metric {
				switch {
				case f.GetName() == "keelson_keyspace_keys":
					groups++
					if name := one.Label[0].GetValue(); len(name) > maxGroupBytes {
						t.Errorf("group label %q is longer than %d bytes", name, maxGroupBytes)
					}
				case f.GetName() == "keelson_keyspace_bytes" && one.Label[1].GetValue() == "live":
					live += one.Gauge.GetValue()
				}
			}
		}
		return groups, live
	}
	if n, _ := count(); n != 0 {
		t.Errorf("got %d groups before the first count, want 0", n)
	}
	last = &keelsonv1.UsageResponse{Total: &keelsonv1.UsageGroup{}}
	add := func(name string) {
		last.Groups = append(last.Groups, &keelsonv1.UsageGroup{Name: name, Keys: 1, LiveBytes: 10})
		last.Total.Keys++
		last.Total.LiveBytes += 10
	}
	add("other")
	add(strings.Repeat("é", 79) + "a")
	add(strings.Repeat("é", 79) + "b")
	add(`"line\nline"`)
	for i := range 100 {
		add(fmt.Sprint(i))
	}
	if n, live := count(); n > usageGroups+1 || n < usageGroups-2 || live != 1040 {
		t.Errorf("got %d groups and %v live bytes, want about %d and 1040", n, live, usageGroups)
	}
}
