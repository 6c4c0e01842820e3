package compat

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// get fetches an HTTP page from one cluster. It returns the status, content type and body.
func (c *cluster) get(url string) string {
	client := http.Client{Timeout: callLimit}
	defer client.CloseIdleConnections()
	resp, err := client.Get(url)
	if err != nil {
		return c.plain(err.Error())
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return c.plain(err.Error())
	}
	return fmt.Sprintf("%s (%s)\n%s", resp.Status, resp.Header.Get("Content-Type"), c.plain(string(body)))
}

// samePage compares an HTTP page between the two clusters. The lines of a failed check are unordered, and
// Keelson may print additional lines (row O7 of docs/reference/compat.md).
func (p *pair) samePage(t *testing.T, at, path string, url func(n *node) string) {
	t.Helper()
	var said [2]string
	began := time.Now()
	p.each(func(i int, _ string) {
		c := p.sides[i]
		lines := strings.Split(c.get(url(c.node(at))+path), "\n")
		lines = slices.DeleteFunc(lines, func(l string) bool { return strings.HasPrefix(l, "[!]") })
		slices.Sort(lines[1:])
		said[i] = strings.Join(lines, "\n")
	})
	if testing.Verbose() {
		t.Logf("%v %s %s: %s", time.Since(began).Round(time.Millisecond), at, path, said[0])
	}
	if said[0] != said[1] {
		t.Errorf("%s GET %s\n   etcd:    %s\n   keelson: %s", at, path, said[0], said[1])
	}
}

func clientPort(n *node) string { return n.clientURL }
func peerPort(n *node) string   { return n.peerURL }

// healthPages lists the HTTP paths that health probes use.
var healthPages = []string{
	"/health",
	"/health?serializable=true",
	"/health?serializable=false",
	"/health?exclude=NOSPACE",
	"/livez",
	"/livez?verbose",
	"/livez/serializable_read",
	"/livez?exclude=serializable_read",
	"/readyz?exclude=nothing",
	"/readyz/data_corruption",
	"/readyz/serializable_read",
	"/readyz/linearizable_read",
	"/readyz/non_learner",
	"/readyz?verbose",
	"/readyz?exclude=linearizable_read&exclude=non_learner",
	"/livez/unknown",
	"/readyz/unknown",
}

// samePages concurrently compares all pages that have short bodies.
func (p *pair) samePages(t *testing.T, at string) {
	t.Helper()
	var all sync.WaitGroup
	for _, path := range append([]string{"/version", "/members", "/v2/keys", "/raft", "/nothing"}, healthPages...) {
		all.Go(func() { p.samePage(t, at, path, clientPort) })
	}
	for _, path := range []string{
		"/version", "/nothing", "/health", "/metrics", "/raft/stream/message/1", "/members/promote/12345",
	} {
		all.Go(func() { p.samePage(t, at, path, peerPort) })
	}
	all.Wait()
}

// networkSeries matches the metrics of the connections between members, with their labels.
var networkSeries = regexp.MustCompile(
	`(?m)^(etcd_network_[a-z_]+(?:_total|_sum|_success|_failures|_peers)|etcd_server_(?:has_leader|is_leader|is_learner|id|version|leader_changes_seen_total)|etcd_cluster_version)(\{[^}]*\})? `,
)

var goneID = regexp.MustCompile(`\b[0-9a-f]{14,16}\b`)

// series lists the names and labels of a member's network metrics.
func (c *cluster) series(at string) []string {
	page := c.get(c.node(at).clientURL + "/metrics")
	var out []string
	for _, found := range networkSeries.FindAllStringSubmatch(page, -1) {
		switch found[1] {
		case "etcd_network_peer_received_bytes_total": // row N1 of docs/reference/compat.md
		case "etcd_network_peer_sent_failures_total",
			"etcd_network_peer_sent_bytes_total",
			"etcd_network_disconnected_peers_total": // a matter of timing
		case "etcd_network_peer_round_trip_time_seconds_sum":
			// A member that was never started may have been removed before its first probe.
			name := strings.TrimSuffix(strings.TrimPrefix(found[2], `{To="<`), `>"}`)
			if n := c.node(name); n != nil && n.life() != nil {
				out = append(out, found[1]+found[2])
			}
		default:
			// IDs that were not replaced with a name belong to removed members.
			out = append(out, found[1]+goneID.ReplaceAllString(found[2], "<gone>"))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// sameSeries compares the network metrics of both clusters.
func (p *pair) sameSeries(t *testing.T, at string) {
	t.Helper()
	var only []string
	// Some series appear only after a peer has been probed for the first time.
	if waitFor("the same metrics", func() bool { only = p.oneSided(at); return len(only) == 0 }) != nil {
		t.Errorf("%s: metrics that only one side exports:\n%s", at, strings.Join(only, "\n"))
	}
}

// oneSided lists the series that only one side has.
func (p *pair) oneSided(at string) (only []string) {
	var lists [2][]string
	p.each(func(i int, _ string) { lists[i] = p.sides[i].series(at) })
	for i, list := range lists {
		for _, name := range list {
			if !slices.Contains(lists[1-i], name) {
				only = append(only, "only "+p.sides[i].kind+" has the metric "+name)
			}
		}
	}
	return only
}
