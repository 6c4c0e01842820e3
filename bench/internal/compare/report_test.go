package compare

import (
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

func sample() *report {
	of := func(name string, rates, cpus []float64) systemResult {
		r := systemResult{Name: name}
		for i := range rates {
			r.Turns = append(r.Turns, turn{rate: rates[i], cpu: cpus[i], p99: 1, seconds: 2})
		}
		return r
	}
	return &report{Label: "test", Begin: time.Unix(0, 0).UTC(), CPUs: 2, Rounds: 2, Duration: "1s", Works: []workResult{
		{
			Name:  "put <&> more",
			Per:   "request",
			goals: []goal{{of: cpu, bound: 0.25}, {of: rate, bound: 2}, {of: seconds, bound: 3, absolute: true}},
			Systems: []systemResult{
				of("keelson", []float64{200, 600}, []float64{10, 12}),
				of("etcd", []float64{100, 200}, []float64{40, 30}),
			},
		},
	}}
}

func TestReport(t *testing.T) {
	dir := t.TempDir()
	r := sample()
	if err := r.save(dir); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(filepath.Join(dir, "test.json"))
	if err != nil {
		t.Fatal(err)
	}
	var back report
	if err := json.Unmarshal(b, &back); err != nil {
		t.Fatal(err)
	}
	// The ratio of the medians is 400/150, and the ratios of the rounds are 200/100 and 600/200.
	if got := back.Works[0].Ratios[rate]; got.Median < 2.66 || got.Median > 2.67 || got.Min != 2 || got.Max != 3 {
		t.Errorf("ratio of rates = %+v, want median 2.67, min 2 and max 3", got)
	}
	var out strings.Builder
	back.Works[0].goals = r.Works[0].goals
	back.Works[0].print(&out)
	back.printSummary(&out)
	back.printGoals(&out)
	for _, want := range []string{"x2.67", "2.00..3.00", "| CPU us/op | at most x0.25 | x0.31 (0.25..0.40) | **not reached** |", "| at least x2.00 | x2.67 (2.00..3.00) | reached |", "| at most 3.00 | 2.00 (2.00..2.00) | reached |"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the report does not contain %q:\n%s", want, out.String())
		}
	}
}

// TestChart checks that the chart is well-formed XML for any names of workloads, and also without results.
func TestChart(t *testing.T) {
	empty := &report{Works: []workResult{{Name: "nothing", Systems: []systemResult{{}, {}}}}}
	for _, r := range []*report{sample(), empty, {}} {
		d := xml.NewDecoder(strings.NewReader(string(r.chart())))
		bars := 0
		for {
			token, err := d.Token()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			if e, ok := token.(xml.StartElement); ok && e.Name.Local == "rect" {
				bars++
			}
		}
		if want := map[bool]int{true: 4, false: 1}[len(r.Works) > 0 && r.Works[0].Name == "put <&> more"]; bars != want {
			t.Errorf("%d rectangles, want %d", bars, want)
		}
	}
	if place(0) != 0 || place(1e9) < panelWidth-1 || place(1e9) > panelWidth+1 || place(1) <= place(0.1) {
		t.Error("places are not in order")
	}
}

// TestStages checks that every workload has a unique name, which -only can select.
func TestStages(t *testing.T) {
	for _, o := range []*options{{}, {quick: true}, {clients: 8, value: 100}, {huge: true}} {
		seen := map[string]bool{}
		for _, st := range stages(o) {
			for _, w := range st.works {
				name := st.name + "/" + w.name
				if seen[name] || w.run == nil || !regexp.MustCompile(`^[a-z0-9-]+/[a-z0-9-]+$`).MatchString(name) {
					t.Errorf("workload %q is a duplicate, has no run function, or has a malformed name", name)
				}
				seen[name] = true
			}
		}
		if len(seen) < 10 {
			t.Errorf("got %d workloads, want at least 10", len(seen))
		}
	}
}

func TestShort(t *testing.T) {
	for x, want := range map[float64]string{
		0:       "0",
		1234.4:  "1234",
		12.34:   "12.3",
		1.234:   "1.23",
		0.0123:  "0.012",
		0.00123: "0.0012",
	} {
		if got := short(x); got != want {
			t.Errorf("%v is %q, want %q", x, got, want)
		}
	}
}
