package app

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/telemetry/observability"
	"keelson/internal/testing/ports"
)

// servingNode is a member with real listeners and a simulated disk.
type servingNode struct {
	*Node
	url  string
	disk *memfs.Mem
}

func startServingNodes(t *testing.T, count int) []*servingNode {
	var peers, initial []string
	for i := range count {
		peers = append(peers, "http://"+ports.Address(t))
		initial = append(initial, fmt.Sprintf("m%d=%s", i, peers[i]))
	}
	parse := func(url string) config.URLs {
		urls, err := config.ParseURLs([]string{url})
		must(t, err)
		return urls
	}
	var nodes []*servingNode
	for i := range count {
		n := &servingNode{url: "http://" + ports.Address(t), disk: memfs.NewMem()}
		cfg := config.Default()
		cfg.Name, cfg.DataDir, cfg.Cluster.Initial = fmt.Sprint("m", i), dataDir, strings.Join(initial, ",")
		cfg.Listen.Peer, cfg.Advertise.Peer = parse(peers[i]), parse(peers[i])
		cfg.Listen.Client, cfg.Advertise.Client = parse(n.url), parse(n.url)
		var err error
		n.Node, err = StartNode(t.Context(), &cfg, Outside{
			FS: n.disk, Clock: clock.Real{}, Logger: zap.NewNop(), Rand: rand.New(rand.NewPCG(1, uint64(i))),
			Metrics: observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{Clock: clock.Real{}}),
			Sizes:   Sizes{WALSegmentBytes: 64 << 10, RevlogSegmentBytes: 64 << 10}, LockDB: noEtcd,
		})
		must(t, err)
		t.Cleanup(n.Close)
		nodes = append(nodes, n)
	}
	for _, n := range nodes {
		must(t, awaitReady(n.member))
	}
	return nodes
}

// call returns the status and body of a GET, or of a POST if there is a body.
func (n *servingNode) call(t *testing.T, path, body string) (int, string) {
	t.Helper()
	resp := n.open(t, path, body)
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	must(t, err)
	return resp.StatusCode, string(got)
}

func (n *servingNode) open(t *testing.T, path, body string) *http.Response {
	t.Helper()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(t.Context(), method, n.url+path, strings.NewReader(body))
	must(t, err)
	req.Close = true
	resp, err := (&http.Client{Timeout: patience}).Do(req)
	must(t, err)
	return resp
}

func connect(t *testing.T, urls ...string) *clientv3.Client {
	cli, err := clientv3.New(clientv3.Config{Endpoints: urls, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { _ = cli.Close() })
	return cli
}

func pollUntil(ctx context.Context, t *testing.T, what string, f func() bool) {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for !f() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// When the disk of one of three members stays full, that member's clients move to the other members as if it had
// exited. The member serves again once there is free space.
func TestClientsLeaveFullMember(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	nodes := startServingNodes(t, 3)
	sick := nodes[0]
	healthy := connect(t, nodes[1].url)

	cli := connect(t, sick.url)
	events := cli.Watch(clientv3.WithRequireLeader(ctx), "signal", clientv3.WithCreatedNotify())
	<-events
	cli.SetEndpoints(sick.url, nodes[1].url, nodes[2].url) // the watch stays on the first member
	jsonWatch := sick.open(t, "/v3/watch", `{"create_request":{"key":"YQ=="}}`)
	defer jsonWatch.Body.Close()

	sick.disk.SetQuota(1)
	pollUntil(ctx, t, "the member to withdraw", func() bool {
		_, _ = healthy.Put(ctx, "filler", strings.Repeat("x", 4000)) // it may fail while the leader changes
		return sick.member.Server.Health.Withdrawn()
	})
	if _, err := io.ReadAll(jsonWatch.Body); err != nil {
		t.Errorf("reading the JSON watch: got %v, want the member to end it", err)
	}
	_, err := healthy.Put(ctx, "signal", "1")
	must(t, err)
	if resp := <-events; len(resp.Events) != 1 {
		t.Errorf("the watcher got %d events and error %v, want the event from another member",
			len(resp.Events), resp.Err())
	}
	for i := range 10 {
		if _, err := cli.Put(ctx, "balanced", "v"); err != nil {
			t.Errorf("put %d of a client with all endpoints: got %v, want success", i, err)
		}
	}
	for _, path := range []string{"/readyz", "/health"} {
		if code, body := sick.call(t, path, ""); code != 503 || !strings.Contains(body, "the disk is full") {
			t.Errorf("%s: got %d %q, want 503 and the reason", path, code, body)
		}
	}
	if code, body := sick.call(t, "/v3/kv/put", `{"key":"YQ=="}`); code != 503 {
		t.Errorf("JSON put: got %d %q, want 503", code, body)
	}
	status, err := sick.health.Check(ctx, &healthpb.HealthCheckRequest{})
	if status.GetStatus() != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("gRPC health: got %v, %v, want NOT_SERVING", status, err)
	}

	sick.disk.SetQuota(0)
	pollUntil(ctx, t, "the member to be ready", func() bool {
		code, _ := sick.call(t, "/readyz", "")
		return code == 200
	})
	if _, err := connect(t, sick.url).Put(ctx, "back", "v"); err != nil {
		t.Errorf("put at the recovered member: got %v, want success", err)
	}
}
