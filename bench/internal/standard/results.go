package standard

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// Results is the JSON file of a run.
type Results struct {
	Begin       time.Time          `json:"begin"`
	Seconds     int                `json:"seconds"`
	CPUs        int                `json:"cpus"`
	CPUModel    string             `json:"cpuModel"`
	LoadAverage string             `json:"loadAverageBefore"`
	Versions    map[string]Version `json:"versions"` // by system
	Plan        Plan               `json:"plan"`
	Rows        []Row              `json:"rows"`
	Failed      []string           `json:"failed,omitempty"` // rows that could not be measured, and why
}

// Version is what a server prints for --version.
type Version struct {
	Etcd   string `json:"etcd"`
	Commit string `json:"commit,omitempty"` // Keelson only
}

// Row holds the results of one row.
type Row struct {
	Name    string              `json:"name"`
	Title   string              `json:"title"`
	Paced   bool                `json:"paced,omitempty"` // the load decides the rate, not the server
	Systems map[string]*Figures `json:"systems"`
}

// Figures holds the results of one system in one row. A figure that the row does not measure is zero. For the idle
// cluster, CPU time and context switches are per second instead of per request.
type Figures struct {
	CPU      float64   `json:"cpuMicroseconds"` // of all members, per request
	RoundCPU []float64 `json:"cpuMicrosecondsByRound"`
	Switches float64   `json:"contextSwitches"` // of all members, per request
	Rate     float64   `json:"requestsPerSecond,omitempty"`
	P50      float64   `json:"p50Milliseconds,omitempty"`
	P99      float64   `json:"p99Milliseconds,omitempty"`
	Memory   float64   `json:"anonymousMegabytes,omitempty"` // mean of the members
}

// rounded keeps the JSON file readable.
func rounded(x float64) float64 { return math.Round(x*1000) / 1000 }

// share returns a system's CPU time as a share of etcd's, with the lowest and the highest share of a round.
func (r Row) share(system string) load.Spread {
	own, theirs := r.Systems[system], r.Systems[etcd]
	if own == nil || theirs == nil {
		return load.Spread{}
	}
	s, _ := load.Ratio(own.RoundCPU, theirs.RoundCPU)
	s.Median = own.CPU / theirs.CPU
	return s
}

func newResults(ctx context.Context, plan Plan, programs []program) (*Results, error) {
	cpuInfo, _ := os.ReadFile("/proc/cpuinfo") // the model is only a courtesy
	res := &Results{
		Begin:       time.Now().UTC().Truncate(time.Second),
		CPUs:        runtime.NumCPU(),
		CPUModel:    field(string(cpuInfo), "model name"),
		LoadAverage: proc.LoadAverage(),
		Versions:    map[string]Version{},
		Plan:        plan,
	}
	for _, p := range programs {
		path, err := filepath.Abs(p.path)
		if err != nil {
			return nil, err
		}
		out, err := exec.CommandContext(ctx, path, "--version").Output()
		if err != nil {
			return nil, fmt.Errorf("%s --version: %w", p.path, err)
		}
		v := Version{Etcd: field(string(out), "etcd Version")}
		if p.name != etcd {
			v.Commit = fmt.Sprintf("%.9s", field(string(out), "Git SHA"))
		}
		res.Versions[p.name] = v
	}
	return res, nil
}

// field returns the value of the first line "name: value", or "" if there is none.
func field(text, name string) string {
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(line, ":")
		if strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

func (res *Results) save(file string) error {
	b, err := json.MarshalIndent(res, "", " ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, append(b, '\n'), 0o644)
}
