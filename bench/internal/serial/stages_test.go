package serial

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/pprof/profile"
)

const (
	raftLock   = "consensus/replica.(*Replica).processInbox"
	logWrite   = "consensus/replica.(*Replica).storeAll"
	apply      = "consensus/replica.(*Replica).apply"
	applyLoop  = "consensus/replica.(*Replica).applyLoop"
	clientRead = "frontend/grpcserver.(*conn).readLoop"
	peerRead   = "consensus/rafthttp.(*pump).run"
	peerWrite  = "consensus/rafthttp.(*streamWriter).put"
)

// profileOf returns a profile with one sample for each stack. A stack starts at its innermost function.
func profileOf(t *testing.T, stacks ...[]string) []byte {
	t.Helper()
	p := &profile.Profile{SampleType: []*profile.ValueType{{Type: "samples", Unit: "count"}}}
	for _, stack := range stacks {
		sample := &profile.Sample{Value: []int64{1}}
		for _, name := range stack {
			id := uint64(len(p.Function) + 1)
			function := &profile.Function{ID: id, Name: "keelson/internal/" + name}
			location := &profile.Location{ID: id, Line: []profile.Line{{Function: function}}}
			p.Function = append(p.Function, function)
			p.Location = append(p.Location, location)
			sample.Location = append(sample.Location, location)
		}
		p.Sample = append(p.Sample, sample)
	}
	var b bytes.Buffer
	if err := p.Write(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestAttribute(t *testing.T) {
	data := profileOf(t,
		[]string{raftLock, logWrite},
		[]string{peerWrite, raftLock, clientRead},
		[]string{logWrite},
		[]string{apply, peerRead},
		[]string{applyLoop},
		[]string{clientRead},
		[]string{peerRead},
		[]string{peerWrite},
	)
	got, err := attribute(data, 80, true)
	want := cost{total: 80, stages: [...]float64{20, 10, 10, 10, 0, 5, 5}, samples: 8}
	if got != want || err != nil {
		t.Errorf("attribute() = %v, %v; want %v", got, err, want)
	}
	if _, err := attribute(profileOf(t, []string{raftLock}), 80, true); err == nil {
		t.Error("attribute() accepted a profile in which most stages have no samples, want an error")
	}
}

func TestCeiling(t *testing.T) {
	members := []cost{{total: 80, stages: [len(stages)]float64{4}}, {total: 40, stages: [len(stages)]float64{1, 1, 5}}}
	for _, want := range []struct {
		cores int
		rate  float64
		limit string
	}{
		{8, 100_000, "total CPU time at the leader"},
		{32, 200_000, "applying at a follower"},
	} {
		if rate, limit := ceiling(members, want.cores); rate != want.rate || limit != want.limit {
			t.Errorf("ceiling on %d cores = %v, %q; want %v, %q", want.cores, rate, limit, want.rate, want.limit)
		}
	}
}

// TestFramesExist notices when a function that identifies a stage is renamed.
func TestFramesExist(t *testing.T) {
	for _, st := range stages {
		dir, rest, _ := strings.Cut(st.frame, ".(*")
		receiver, method, _ := strings.Cut(rest, ").")
		if method != "" {
			method += `\(`
		}
		declaration := regexp.MustCompile(`func \(\w+ \*` + receiver + `\) ` + method)
		files, _ := filepath.Glob(filepath.Join("../../../internal", dir, "*.go"))
		found := slices.ContainsFunc(files, func(file string) bool {
			source, _ := os.ReadFile(file)
			return declaration.Match(source)
		})
		if !found {
			t.Errorf("stage %q: found no declaration of %s, want one in internal/%s", st.name, st.frame, dir)
		}
	}
}
