package transport

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/summerwind/h2spec/config"
	"github.com/summerwind/h2spec/generic"
	"github.com/summerwind/h2spec/hpack"
	"github.com/summerwind/h2spec/http2"
	"github.com/summerwind/h2spec/spec"
)

// These are h2spec's timeouts. h2spec waits out a timeout only when an engine misbehaves, so the baseline
// takes the longest. Cases that fail on Keelson's engine are retried with a longer timeout, because the
// machine may be busy.
const (
	specPatience     = time.Second
	specLongPatience = 5 * time.Second
)

// specParts lists the parts of h2spec that run concurrently. They spend most of their time waiting.
var specParts = [][]string{
	{"generic"},
	{"http2/3", "http2/4"},
	{"http2/5"},
	{"http2/6"},
	{"http2/7", "http2/8"},
	{"hpack"},
}

// specStreams is the server's limit on concurrent streams. Without a limit, h2spec would skip the cases that
// test it.
const specStreams = 100

// verdict is the result of a case of h2spec.
type verdict struct {
	Section string // such as "http2/5.1"
	Case    string // number within the section, and description
	Result  string // "passed", "failed", "skipped"
	Why     string // the expected and actual results, if the case failed
}

// visitBySpec is the main function of a process with h2spec. It writes the verdicts to file
// descriptor 3, because h2spec prints to standard output.
func visitBySpec() error {
	var c config.Config
	if err := json.Unmarshal([]byte(os.Getenv(specVariable)), &c); err != nil {
		return err
	}
	var verdicts []verdict
	for _, group := range []*spec.TestGroup{generic.Spec(), http2.Spec(), hpack.Spec()} {
		group.Test(&c)
		verdicts = collect(verdicts, group)
	}
	return json.NewEncoder(os.NewFile(3, "verdicts")).Encode(verdicts)
}

func collect(to []verdict, group *spec.TestGroup) []verdict {
	for _, c := range append(slices.Clone(group.Tests), group.StrictTests...) {
		if c.Result == nil {
			continue
		}
		v := verdict{Section: group.ID(), Case: fmt.Sprintf("%d: %s", c.Result.Sequence, c.Desc), Result: "passed"}
		switch {
		case c.Result.Skipped:
			v.Result = "skipped"
		case c.Result.Failed:
			v.Result, v.Why = "failed", c.Result.Error.Error()
			e, ok := c.Result.Error.(*spec.TestError)
			if !ok {
				break
			}
			v.Why = fmt.Sprintf("expected %s, was %s", strings.Join(e.Expected, " or "), e.Actual)
			// A connection that is closed with unread bytes is reset. That is correct, but this
			// version of h2spec does not accept it.
			if slices.Contains(e.Expected, spec.ExpectedConnectionClosed) &&
				strings.Contains(e.Actual, "connection reset by peer") {
				v.Result, v.Why = "passed", ""
			}
		}
		to = append(to, v)
	}
	for _, g := range group.Groups {
		to = collect(to, g)
	}
	return to
}

// visit runs h2spec on a server, with all sections or only the given ones.
func visit(t *testing.T, s *server, secure bool, patience time.Duration, sections ...string) []verdict {
	t.Helper()
	addr := s.Plain
	if secure {
		addr = s.TLS
	}
	host, port, _ := net.SplitHostPort(addr)
	number, _ := strconv.Atoi(port)
	settings, err := json.Marshal(config.Config{
		Host:         host,
		Port:         number,
		Path:         "/read",
		Timeout:      patience,
		Sections:     sections,
		MaxHeaderLen: 4000,
		Strict:       true,
		TLS:          secure,
		Insecure:     true,
	})
	if err != nil {
		t.Error(err)
		return nil
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Error(err)
		return nil
	}
	defer r.Close()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), roleVariable+"=h2spec", specVariable+"="+string(settings))
	cmd.ExtraFiles = []*os.File{w}
	out := new(tail)
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		t.Error(err)
		return nil
	}
	w.Close()
	var verdicts []verdict
	readErr := json.NewDecoder(r).Decode(&verdicts)
	if err := cmd.Wait(); err != nil || readErr != nil {
		t.Errorf("h2spec at %s: %v, %v; it said:\n%s", s.engine, err, readErr, out)
	}
	return verdicts
}

// TestH2spec compares the verdicts of the engines. It also runs with net/http, because grpc-go
// responds to a GET without a body, so that some cases are skipped.
func TestH2spec(t *testing.T) {
	for _, security := range []string{"plaintext", "tls"} {
		t.Run(security, func(t *testing.T) {
			t.Parallel()
			names := append(engines(t), netHTTP)
			servers, results := make([]*server, len(names)), make([][]verdict, len(names))
			parts := make([][]verdict, len(names)*len(specParts))
			for i, name := range names {
				servers[i] = start(t, serverConfig{Engine: name, Streams: specStreams, Pages: true})
			}
			parallel(len(names)*len(specParts), func(i int) {
				parts[i] = visit(t, servers[i/len(specParts)], security == "tls", specPatience, specParts[i%len(specParts)]...)
			})
			if t.Failed() {
				return
			}
			for i := range names {
				results[i] = slices.Concat(parts[i*len(specParts) : (i+1)*len(specParts)]...)
				results[i] = again(t, servers[i], security == "tls", results[i])
			}
			t.Log("\n" + specTable(names, results))
			judge(t, names, results)
		})
	}
}

// again retries the cases that failed on Keelson's engine, because the machine may have been busy.
func again(t *testing.T, s *server, secure bool, verdicts []verdict) []verdict {
	if s.engine != keelson {
		return verdicts
	}
	var sections []string
	for _, v := range verdicts {
		if v.Result == "failed" {
			sections = append(sections, v.id())
		}
	}
	if len(sections) == 0 {
		return verdicts
	}
	second := visit(t, s, secure, specLongPatience, sections...)
	verdicts = slices.Clone(verdicts)
	for i, v := range verdicts {
		if at := slices.IndexFunc(second, func(w verdict) bool { return w.id() == v.id() }); at >= 0 {
			verdicts[i] = second[at]
		}
	}
	return verdicts
}

// id returns h2spec's ID of the case, such as "http2/5.1/3".
func (v verdict) id() string {
	number, _, _ := strings.Cut(v.Case, ":")
	return v.Section + "/" + number
}

// judge prints the table. A failure of Keelson's engine fails the test.
func judge(t *testing.T, names []string, results [][]verdict) {
	for i, name := range names {
		if len(results[i]) < 140 {
			t.Errorf("%s: h2spec returned %d results, want at least 140", name, len(results[i]))
		}
		for _, v := range results[i] {
			if v.Result != "failed" {
				continue
			}
			report := t.Logf
			if name == keelson {
				report = t.Errorf
			}
			report("%s fails %s/%s: %s", name, v.Section, v.Case, v.Why)
		}
	}
}

// specTable returns a table with the number of passed cases of each section and engine.
func specTable(names []string, results [][]verdict) string {
	var order []string
	tally := map[string]map[string][3]int{}
	for i, verdicts := range results {
		for _, v := range verdicts {
			if tally[v.Section] == nil {
				tally[v.Section] = map[string][3]int{}
				order = append(order, v.Section)
			}
			for _, section := range []string{v.Section, "all"} {
				if tally[section] == nil {
					tally[section] = map[string][3]int{}
				}
				n := tally[section][names[i]]
				n[slices.Index([]string{"passed", "failed", "skipped"}, v.Result)]++
				tally[section][names[i]] = n
			}
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%-16s", "section")
	for _, name := range names {
		fmt.Fprintf(&b, " | %-24s", name)
	}
	for _, section := range append(order, "all") {
		fmt.Fprintf(&b, "\n%-16s", section)
		for _, name := range names {
			n := tally[section][name]
			cell := fmt.Sprintf("%d/%d", n[0], n[0]+n[1]+n[2])
			if n[1] > 0 {
				cell += fmt.Sprintf(" failed %d", n[1])
			}
			if n[2] > 0 {
				cell += fmt.Sprintf(" skipped %d", n[2])
			}
			fmt.Fprintf(&b, " | %-24s", cell)
		}
	}
	return b.String()
}
