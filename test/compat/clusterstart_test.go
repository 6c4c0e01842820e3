package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// failingStart is a configuration with which a member cannot start. In its lines, names such as <m1
// peer> stand for addresses.
type failingStart struct {
	name  string
	lines []string
}

// TestClusterStart compares the exit codes and error messages of failed startups.
func TestClusterStart(t *testing.T) {
	t.Parallel()
	p := newPair(t, clusterSettings{names: []string{"m1", "m2", "m3"}, heartbeatMillis: 200})
	const listen = "listen-peer-urls: <m4 peer>"
	const client = "listen-client-urls: <m4 client>"
	const advertise = "initial-advertise-peer-urls: <m4 peer>"
	const adClient = "advertise-client-urls: <m4 client>"
	base := []string{
		"name: m4",
		listen,
		client,
		advertise,
		adClient,
		"initial-cluster-token: compat",
		"unsafe-no-fsync: true",
	}
	with := func(lines ...string) []string {
		out := slices.Clone(lines)
		for _, line := range base {
			key, _, _ := strings.Cut(line, ":")
			if !slices.ContainsFunc(lines, func(l string) bool { return strings.HasPrefix(l, key+":") }) {
				out = append(out, line)
			}
		}
		return out
	}
	const everyone = "initial-cluster: m1=<m1 peer>,m2=<m2 peer>,m3=<m3 peer>"
	starts := []failingStart{
		{name: "not in the cluster", lines: with("initial-cluster: m1=<m4 peer>")},
		{name: "another address", lines: with("initial-cluster: m4=<m5 peer>")},
		{name: "one address less", lines: with("initial-cluster: m4=<m4 peer>,m4=<m5 peer>")},
		{
			name:  "one address more",
			lines: with("initial-cluster: m4=<m4 peer>", "initial-advertise-peer-urls: <m4 peer>,<m5 peer>"),
		},
		{name: "an address twice", lines: with("initial-cluster: m4=<m4 peer>,m5=<m4 peer>")},
		{name: "an address twice, other first", lines: with("initial-cluster: m4=<m4 peer>,m5=<m5 peer>,m6=<m5 peer>")},
		{name: "no cluster", lines: with("initial-cluster: m4")},
		{name: "cluster with a bad address", lines: with("initial-cluster: m4=127.0.0.1:1")},
		{name: "cluster with a path", lines: with("initial-cluster: m4=http://127.0.0.1:1/x")},
		{name: "bad state", lines: with("initial-cluster: m4=<m4 peer>", "initial-cluster-state: old")},
		{
			name:  "no member is running",
			lines: with("initial-cluster: m4=<m4 peer>,m5=<m5 peer>", "initial-cluster-state: existing"),
		},
		{name: "alone but existing", lines: with("initial-cluster: m4=<m4 peer>", "initial-cluster-state: existing")},
		{name: "not added", lines: with(everyone+",m4=<m4 peer>", "initial-cluster-state: existing")},
		{
			name:  "a member less",
			lines: with("initial-cluster: m1=<m1 peer>,m2=<m2 peer>,m4=<m4 peer>", "initial-cluster-state: existing"),
		},
		{
			name:  "another member",
			lines: with("initial-cluster: m1=<m1 peer>,m4=<m4 peer>", "initial-cluster-state: existing"),
		},
		{
			name:  "bootstrapped before",
			lines: with(everyone, "name: m1", "listen-peer-urls: <m4 peer>", "initial-advertise-peer-urls: <m1 peer>"),
		},
		{
			name: "peer address in use",
			lines: with(
				"initial-cluster: m4=<m1 peer>",
				"listen-peer-urls: <m1 peer>",
				"initial-advertise-peer-urls: <m1 peer>",
			),
		},
		{name: "client address in use", lines: with("initial-cluster: m4=<m4 peer>", "listen-client-urls: <m1 client>")},
		{name: "name to listen on", lines: with("initial-cluster: m4=<m4 peer>", "listen-peer-urls: http://name:1")},
		{name: "path to listen on", lines: with("initial-cluster: m4=<m4 peer>", "listen-client-urls: http://127.0.0.1:1/x")},
		{name: "no port to listen on", lines: with("initial-cluster: m4=<m4 peer>", "listen-client-urls: http://127.0.0.1")},
		{name: "nothing to advertise", lines: with("initial-cluster: m4=<m4 peer>", "advertise-client-urls: http://:1")},
		{
			name:  "short election",
			lines: with("initial-cluster: m4=<m4 peer>", "heartbeat-interval: 100", "election-timeout: 200"),
		},
		{name: "long election", lines: with("initial-cluster: m4=<m4 peer>", "election-timeout: 60000")},
		{name: "no heartbeat", lines: with("initial-cluster: m4=<m4 peer>", "heartbeat-interval: 0")},
		{name: "discovery and cluster", lines: with("initial-cluster: m4=<m4 peer>", "discovery-srv: example.invalid")},
		{name: "bad log level", lines: with("initial-cluster: m4=<m4 peer>", "log-level: loud")},
		{
			name:  "bad compaction",
			lines: with("initial-cluster: m4=<m4 peer>", "auto-compaction-mode: never", "auto-compaction-retention: '1'"),
		},
		{name: "bad gate", lines: with("initial-cluster: m4=<m4 peer>", "feature-gates: NoSuchGate=true")},
		{name: "bad file", lines: []string{"name: [", "x"}},
	}
	var all sync.WaitGroup
	turns := make(chan struct{}, 3)
	for _, s := range starts {
		all.Go(func() {
			turns <- struct{}{}
			defer func() { <-turns }()
			p.sameStart(t, s)
		})
	}
	all.Wait()
	p.lead(t, "m1", "m1", "m2", "m3")
	reusedData(t, p)
}

// sameStart starts the member in both clusters, waits for both processes to exit, and compares the exit codes
// and errors.
func (p *pair) sameStart(t *testing.T, s failingStart) {
	t.Helper()
	var said [2]string
	p.each(func(i int, kind string) {
		c := p.sides[i]
		dir := filepath.Join(c.dir, strings.ReplaceAll(s.name, " ", "-"))
		os.MkdirAll(dir, 0o700)
		lines := strings.Join(append(s.lines, "data-dir: "+filepath.Join(dir, "data")), "\n") + "\n"
		peers := []string{freeURL(t), freeURL(t)}
		slices.Sort(peers) // they are printed in this order
		own := []string{"<m4 peer>", peers[0], "<m5 peer>", peers[1], "<m4 client>", freeURL(t)}
		for name, n := range c.nodes {
			own = append(own, "<"+name+" peer>", n.peerURL, "<"+name+" client>", n.clientURL)
		}
		lines = strings.NewReplacer(own...).Replace(lines)
		config := filepath.Join(dir, "config.yaml")
		os.WriteFile(config, []byte(lines), 0o600)
		life, err := commandFor(t, kind, config)
		if err != nil {
			said[i] = err.Error()
			return
		}
		life.dir = filepath.Join(dir, "data")
		if err := life.start("ready to serve client requests"); err == nil {
			life.kill()
			said[i] = "it starts"
			return
		}
		reason := memberDump.ReplaceAllString(strings.ReplaceAll(c.plain(reasonOf(life)), dir, "<dir>"), "{...}")
		for k := 0; k < 6; k += 2 {
			reason = strings.ReplaceAll(reason, own[k+1], own[k])
			reason = strings.ReplaceAll(reason, strings.TrimPrefix(own[k+1], "http://"), own[k])
		}
		said[i] = fmt.Sprintf("exit %d: %s", life.cmd.ProcessState.ExitCode(), strings.TrimSpace(reason))
	})
	if testing.Verbose() {
		t.Logf("start %s: %s", s.name, said[0])
	}
	if said[0] != said[1] {
		t.Errorf("start, %s\n   etcd:    %s\n   keelson: %s", s.name, said[0], said[1])
	}
}

// memberDump matches parts of etcd's errors that have a random order: the cluster, and the last
// failed comparison.
var memberDump = regexp.MustCompile(`\{ClusterID:.*RemovedMemberIDs:\[[^]]*\]\}|last resolver error.*`)

// reasonOf extracts the startup error from the server's log.
func reasonOf(s *server) string {
	lines := strings.Split(strings.TrimSpace(s.said()), "\n")
	for _, line := range slices.Backward(lines) {
		if strings.HasPrefix(line, "panic: ") {
			return line
		}
		if reason, found := strings.CutPrefix(line, "start etcd: "); found {
			return reason
		}
		var fields map[string]any
		if json.Unmarshal([]byte(line), &fields) == nil &&
			(fields["level"] == "fatal" || fields["msg"] == "failed to verify flags") {
			return fmt.Sprint(fields["error"])
		}
	}
	return lines[len(lines)-1]
}

// reusedData starts members with the data of another cluster, and with a wrong initial cluster.
func reusedData(t *testing.T, p *pair) {
	p.must(t, func(c *cluster) error {
		if err := c.node("m3").stop(); err != nil {
			return err
		}
		return c.start(t, "m3", readyLine, "existing", "else=http://127.0.0.1:1,m3="+c.node("m3").peerURL)
	})
	p.same(t, question{at: "m3", m: rpcMemberList, request: listLinear, note: "started with another initial cluster"})
	p.same(t, question{at: "m3", m: rpcStatus, request: statusOf, note: "started with another initial cluster"})
	p.sameLines(t, "m3", `"restarting local member"`, `"starting local member"`)
	// A member of another cluster uses the address of one of this cluster's members.
	p.must(t, func(c *cluster) error {
		if err := c.node("m3").stop(); err != nil {
			return err
		}
		n := c.node("m3")
		n.dir += "-other"
		return c.start(t, "m3", readyLine, "new", "m3="+n.peerURL)
	})
	p.must(t, func(c *cluster) error {
		return waitFor("the mismatch is logged", func() bool {
			return c.node("m1").life().logged("request cluster ID mismatch") || c.node("m1").life().logged("cluster ID mismatch")
		})
	})
	p.sameLines(
		t,
		"m1",
		`"request cluster ID mismatch"`,
		"request sent was ignored by remote peer due to cluster ID mismatch",
	)
	p.same(
		t,
		question{at: "m1", m: rpcPut, request: func(*cluster) proto.Message { return &pb.PutRequest{Key: []byte("a")} }},
	)
}
