package e2e

import (
	"strings"
	"testing"

	"keelson/test/harness"
)

// TestSmokeAutopilot creates a cluster from a list of peers. Like TestSmoke, it is part of "make test". The other tests
// of autopilot with real processes are in test/cluster.
func TestSmokeAutopilot(t *testing.T) {
	t.Parallel()
	members := harness.NewCluster(t, 3)
	var peers, endpoints []string
	for _, m := range members {
		peers, endpoints = append(peers, m.PeerURL()), append(endpoints, m.ClientURL())
	}
	for _, m := range members {
		m.Flags = []string{"--peers=" + strings.Join(peers, ",")}
		m.Start()
	}
	harness.Run(t, "etcdctl", "--endpoints", strings.Join(endpoints, ","), "cluster", "init")

	// Requests are retried, because on a busy machine the leader can change at any time.
	eventually(t, "a key is written to one member", func() bool {
		return harness.Command(t, "etcdctl", "--endpoints", endpoints[0], "put", "greeting", "hello").Run() == nil
	})
	eventually(t, "the key is read from another member", func() bool {
		out, err := harness.Command(t, "etcdctl", "--endpoints", endpoints[2], "get", "greeting").Output()
		return err == nil && string(out) == "greeting\nhello\n"
	})
}
