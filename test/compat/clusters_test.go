package compat

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// clusterSettings are the settings of all members of a pair.
type clusterSettings struct {
	names []string
	// heartbeatMillis is the heartbeat interval; 0 is the default of 100. The election timeout is
	// ten times as long. A server waits 5 s and two election timeouts for a write.
	heartbeatMillis int
	more            []string // more lines for the configuration files
}

// cluster is one cluster of a pair. All its members are of the same kind.
type cluster struct {
	kind     string // "etcd" or "keelson"
	dir      string
	settings clusterSettings

	mu    sync.Mutex
	nodes map[string]*node
	ids   map[string]uint64 // IDs of members by name, including removed ones
}

// node holds a member's addresses, directory and process. It exists before the member starts and
// after it exits.
type node struct {
	name      string
	clientURL string
	peerURL   string
	dir       string
	conn      *grpc.ClientConn

	mu     sync.Mutex
	server *server // the current or last process
}

// pair is an etcd cluster and a Keelson cluster whose members have the same names.
type pair struct {
	sides [2]*cluster
}

// pairs limits how many pairs of clusters run at the same time.
var pairs = make(chan struct{}, 2)

// newPair starts both clusters and returns when all members are serving. It may first have to wait for another
// pair to finish.
func newPair(t *testing.T, settings clusterSettings) *pair {
	t.Helper()
	pairs <- struct{}{}
	t.Cleanup(func() { <-pairs })
	p := &pair{}
	p.each(func(i int, kind string) {
		var err error
		if p.sides[i], err = foundCluster(t, kind, settings); err != nil {
			t.Error(err)
		}
	})
	if t.Failed() {
		t.FailNow()
	}
	return p
}

// each calls the given function for both clusters concurrently.
func (p *pair) each(do func(i int, kind string)) {
	var both sync.WaitGroup
	for i, kind := range []string{"etcd", keelsonKind()} {
		both.Go(func() { do(i, kind) })
	}
	both.Wait()
}

// must calls the given function for both clusters concurrently, and fails the test on any error.
func (p *pair) must(t *testing.T, do func(c *cluster) error) {
	t.Helper()
	var errs [2]error
	p.each(func(i int, kind string) { errs[i] = do(p.sides[i]) })
	for i, err := range errs {
		if err != nil {
			t.Fatalf("%s: %v", p.sides[i].kind, err)
		}
	}
}

// side returns the index of a cluster in this pair.
func (p *pair) side(c *cluster) int { return slices.Index(p.sides[:], c) }

func foundCluster(t *testing.T, kind string, settings clusterSettings) (*cluster, error) {
	c := &cluster{kind: kind, dir: t.TempDir(), settings: settings, nodes: map[string]*node{}, ids: map[string]uint64{}}
	var first []string
	for _, name := range settings.names {
		first = append(first, name+"="+c.place(t, name).peerURL)
	}
	errs := make([]error, len(settings.names))
	var all sync.WaitGroup
	for i, name := range settings.names {
		all.Go(func() { errs[i] = c.start(t, name, readyLine, "new", strings.Join(first, ",")) })
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	for _, name := range settings.names { // after this read, each member knows all the names
		if err := c.learn(name); err != nil {
			return nil, err
		}
	}
	// etcd sets the storage version a few seconds after startup.
	for _, name := range settings.names {
		if err := storageIs(c, name, "3.7.0"); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// readyLine is logged by members of both kinds when they serve clients.
const readyLine = "ready to serve client requests"

// place makes a node with free addresses and a directory.
func (c *cluster) place(t *testing.T, name string) *node {
	n := &node{name: name, clientURL: freeURL(t), peerURL: freeURL(t), dir: filepath.Join(c.dir, name)}
	n.conn, _ = dial(n.clientURL) // it connects at the first call
	t.Cleanup(func() {
		n.conn.Close()
		n.kill()
	})
	c.mu.Lock()
	c.nodes[name] = n
	c.mu.Unlock()
	return n
}

func (c *cluster) node(name string) *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[name]
}

// id returns a member's ID. It is 12345 for an unknown name, and 0 for "zero".
func (c *cluster) id(name string) uint64 {
	if name == "zero" {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if id, known := c.ids[name]; known {
		return id
	}
	return 12345
}

func (c *cluster) setID(name string, id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ids[name] = id
}

// learn fetches the IDs of all members from the named member.
func (c *cluster) learn(from string) error {
	out, err := ask[pb.MemberListResponse](c, from, rpcMemberList, &pb.MemberListRequest{Linearizable: true})
	if err != nil {
		return err
	}
	for _, m := range out.Members {
		if m.Name == "" {
			continue // it was never started
		}
		c.setID(m.Name, m.ID)
	}
	return nil
}

// start starts a member and returns once the member has logged the given line or exited. A member that already
// has data ignores the "state" and "initial" arguments.
func (c *cluster) start(t *testing.T, name, line, state, initial string) error {
	n := c.node(name)
	config, err := c.writeConfig(n, state, initial)
	if err != nil {
		return err
	}
	s, err := commandFor(t, c.kind, config)
	if err != nil {
		return err
	}
	s.dir, s.clientURL, s.peerURL = n.dir, n.clientURL, n.peerURL
	n.mu.Lock()
	n.server = s
	n.mu.Unlock()
	return s.start(line)
}

// again restarts a member that already has data.
func (c *cluster) again(t *testing.T, name, line string) error {
	return c.start(t, name, line, "new", name+"="+c.node(name).peerURL)
}

// commandFor returns a server that runs with this configuration file.
func commandFor(t testing.TB, kind, config string) (*server, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	s := &server{kind: kind, done: make(chan struct{})}
	if kind == "etcd" {
		s.cmd = exec.Command(self)
		s.cmd.Env = append(cleanEnvironment(), roleVariable+"=etcd", "COMPAT_CONFIG="+config)
		return s, nil
	}
	s.cmd = exec.Command(self, keelsonBinary(t), "--config-file="+config)
	s.cmd.Env = append(cleanEnvironment(), roleVariable+"=keeper")
	return s, nil
}

// writeConfig writes the configuration file, which both kinds read.
func (c *cluster) writeConfig(n *node, state, initial string) (string, error) {
	heartbeat := c.settings.heartbeatMillis
	if heartbeat == 0 {
		heartbeat = 100
	}
	lines := append([]string{
		"name: " + n.name,
		"data-dir: " + n.dir,
		"listen-client-urls: " + n.clientURL,
		"advertise-client-urls: " + n.clientURL,
		"listen-peer-urls: " + n.peerURL,
		"initial-advertise-peer-urls: " + n.peerURL,
		"initial-cluster: " + initial,
		"initial-cluster-state: " + state,
		"initial-cluster-token: compat",
		fmt.Sprintf("heartbeat-interval: %d", heartbeat),
		fmt.Sprintf("election-timeout: %d", 10*heartbeat),
		"unsafe-no-fsync: true",
		"log-level: info",
		"log-outputs: [stderr]",
	}, c.settings.more...)
	path := n.dir + ".yaml"
	return path, os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o600)
}

// stop stops a member gracefully.
func (n *node) stop() error { return n.life().stop() }

// kill kills a member.
func (n *node) kill() {
	if s := n.life(); s != nil && s.stdin != nil && s.cmd.Process != nil {
		s.kill()
	}
}

func (n *node) life() *server {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.server
}

// waitFor polls until the given condition is true. It returns an error on timeout.
func waitFor(what string, right func() bool) error {
	deadline := time.Now().Add(startLimit)
	for !right() {
		if time.Now().After(deadline) {
			return fmt.Errorf("waited %v: %s", startLimit, what)
		}
		<-time.After(50 * time.Millisecond)
	}
	return nil
}

// leader returns the name of the leader according to the named member, or "" if there is none.
func (c *cluster) leader(at string) string {
	out, err := ask[pb.StatusResponse](c, at, rpcStatus, &pb.StatusRequest{})
	if err != nil {
		return "?"
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, id := range c.ids {
		if id == out.Leader {
			return name
		}
	}
	return ""
}

// lead makes a member the leader and waits until the given members know it.
func (p *pair) lead(t *testing.T, name string, members ...string) {
	t.Helper()
	p.must(t, func(c *cluster) error {
		return waitFor(name+" leads", func() bool {
			now := c.leader(members[0])
			if slices.Contains(members, now) && now != name {
				ask[pb.MoveLeaderResponse](c, now, rpcMoveLeader, &pb.MoveLeaderRequest{TargetID: c.id(name)})
			}
			for _, member := range members {
				if c.leader(member) != name {
					return false
				}
			}
			return true
		})
	})
}

// plain replaces the cluster's IDs and addresses in the given text with names.
func (c *cluster) plain(text string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(c.ids)) {
		text = strings.ReplaceAll(text, fmt.Sprint(c.ids[name]), "<"+name+">")
		text = strings.ReplaceAll(text, fmt.Sprintf("%x", c.ids[name]), "<"+name+">")
	}
	for _, name := range slices.Sorted(maps.Keys(c.nodes)) {
		n := c.nodes[name]
		for url, word := range map[string]string{n.clientURL: "client", n.peerURL: "peer"} {
			text = strings.ReplaceAll(text, url, "<"+name+" "+word+">")
			text = strings.ReplaceAll(text, strings.TrimPrefix(url, "http://"), "<"+name+" "+word+" address>")
		}
	}
	return text
}
