package standard

import (
	"encoding/xml"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"keelson/bench/internal/floor"
	"keelson/bench/internal/kube"
)

const testRoot = "../../.."

func TestMain(m *testing.M) {
	floor.ServeIfMember()
	os.Exit(m.Run())
}

// TestEveryRow runs each row for a moment. It uses one member, which cannot lose an election on a busy machine.
func TestEveryRow(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the benchmark needs Linux")
	}
	bin := filepath.Join(t.TempDir(), "etcd")
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", bin, "./cmd/etcd")
	build.Dir = testRoot
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building Keelson: %v\n%s", err, out)
	}
	b := &bench{programs: []program{{keelson, bin}}, dir: t.TempDir(), progress: io.Discard, Plan: Plan{
		Members:    1,
		Rounds:     1,
		Turn:       time.Millisecond,
		Keys:       100,
		Conns:      3,
		Kubernetes: kube.Size{Pods: 20, Nodes: 5, Period: 10 * time.Millisecond},
		Periods:    1, // with more, a compaction could overtake a watcher
		IdleKeys:   100,
	}}
	res, err := b.run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, st := range stages() {
		for _, r := range st.rows {
			got := res.row(r.name)
			if r.idle && got.value(memory, keelson) <= 0 {
				t.Errorf("%s: got %+v, want the member's memory", r.name, got.Systems[keelson])
			}
			if !r.idle && got.value(p50, keelson) <= 0 {
				t.Errorf("%s: got %+v, want a latency", r.name, got.Systems[keelson])
			}
			if hasFloor := got.value(p50, floorSystem) > 0; hasFloor != (r.floor != 0) {
				t.Errorf("%s: has a latency for the floor = %t, want %t", r.name, hasFloor, r.floor != 0)
			}
		}
	}
}

func published(t *testing.T) *Results {
	t.Helper()
	res, err := readResults(filepath.Join(testRoot, publishedFile))
	if err != nil {
		t.Fatal(err)
	}
	return res
}

func TestPublishedFilesAreCurrent(t *testing.T) {
	files, err := published(t).generate(testRoot)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		got, err := os.ReadFile(filepath.Join(testRoot, name))
		if err != nil {
			t.Fatal(err)
		}
		if string(got) != want {
			t.Errorf("%s is not what %s generates; run \"go run . publish results/published.json\" in bench",
				name, publishedFile)
		}
	}
	if err := xml.Unmarshal([]byte(files[chartFile]), new(struct{})); err != nil {
		t.Errorf("the chart is not well-formed XML: %v", err)
	}
}

func TestWeakRowsAreShown(t *testing.T) {
	res := published(t)
	r := res.row("json-renew/32/follower")
	r.Systems[keelson].CPU = 50 * r.Systems[etcd].CPU
	r.Systems[keelson].Rate = r.Systems[etcd].Rate / 4
	files, err := res.generate(testRoot)
	if err != nil {
		t.Fatal(err)
	}
	for name, wanted := range map[string][]string{
		readmeFile: {"| " + r.Title, "5000% |", "at 50.0 times etcd's CPU time"},
		pageFile:   {"and 5000% of the CPU time", "| " + r.Title + " | requests per second |", "| 0.25 |"},
		chartFile:  {">5000%<"},
	} {
		text := strings.Join(strings.Fields(files[name]), " ")
		for _, want := range wanted {
			if !strings.Contains(text, want) {
				t.Errorf("%s does not contain %q:\n%s", name, want, files[name])
			}
		}
	}
}

func TestIncompleteRunIsNotPublished(t *testing.T) {
	res := published(t)
	missing := res.Rows[0].Name
	res.Rows = res.Rows[1:]
	if _, err := res.generate(testRoot); err == nil || !strings.Contains(err.Error(), missing) {
		t.Errorf("generate() returned the error %v, want one that names %s", err, missing)
	}
}

func TestTallyWeighsRoundsByTheirOperations(t *testing.T) {
	var sum tally
	sum.add(usage{}, usage{cpu: 100 * time.Microsecond, switches: 10}, 1)
	sum.add(usage{cpu: time.Second, switches: 50}, usage{cpu: time.Second + 900*time.Microsecond, switches: 80}, 3)
	r := Row{Systems: map[string]*Figures{keelson: sum.figures(), etcd: {CPU: 500, RoundCPU: []float64{400, 500}}}}
	if got, want := r.shareText(keelson), "0.50 (0.25–0.60)"; got != want {
		t.Errorf("share of etcd's CPU time = %s, want %s", got, want)
	}
	if got := r.value(switches, keelson); got != 10 {
		t.Errorf("context switches per operation = %v, want 10", got)
	}
}
