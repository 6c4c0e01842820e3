//go:build linux

package pods

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"testing"

	"keelson/internal/config"
	"keelson/test/kubernetes"
)

const keelsonImage = "keelson/etcd:" + config.Version + "-" + config.KeelsonVersion

// TestHarness checks that the faults take effect and that the writer notices lost writes, because other tests would
// otherwise pass for the wrong reason. Its cluster has a fixed list of members, and does not heal itself.
func TestHarness(t *testing.T) {
	c := newLongCase(t)
	c.helm("install", "parent", parentChart, "--set=image="+keelsonImage, "--set-json",
		fmt.Sprintf(`extraArgs=["--backup-url=%s", "--backup-plaintext", "--backup-log-interval=1s"]`, c.startBucket()))
	before := c.awaitCluster(3)
	w := c.startWriter()
	c.etcdctl("etcd-0", "endpoint", "health", "--cluster")
	c.awaitBackup(w.acknowledged())

	// Only the headless Service publishes a pod that is not ready.
	heal := c.isolate("etcd-2")
	c.awaitPod("etcd-2", "is not ready", func(p pod) bool { return !p.ready() })
	c.awaitAddresses("etcd", 2)
	c.awaitAddresses("etcd-headless", 3)
	heal()
	c.awaitPods(3)

	// A changed Secret reaches a running pod.
	c.request(http.MethodPatch, c.path("secrets/etcd-jwt-token"), `{"stringData": {"new": "text"}}`)
	c.eventually("the Secret has reached etcd-0", func() error {
		_, err := os.Stat("/var/lib/kubelet/pods/" + c.pod("etcd-0").Metadata.UID +
			"/volumes/kubernetes.io~secret/etcd-jwt-token/new")
		return err
	})

	// While names lag, they keep the addresses of pods that are gone.
	catchUp := c.freezeNames()
	c.scale(0)
	c.awaitPods(0)
	c.awaitAddresses("etcd-headless", 3)
	catchUp()
	c.awaitAddresses("etcd-headless", 0)

	copies := map[string]string{}
	for _, name := range podNames(3) {
		copies[name] = c.copyVolume(name)
	}
	early := w.acknowledged()
	c.scale(3)
	c.awaitPods(3)
	c.kill("etcd-1")
	c.checkMembers(before, c.awaitCluster(3))
	w.check(3)

	// Going back to the copies loses exactly the later writes.
	late := w.acknowledged()[len(early):]
	c.scale(0)
	c.awaitPods(0)
	for name, saved := range copies {
		c.restoreVolume(name, saved)
	}
	c.scale(3)
	c.awaitPods(3)
	c.checkWrites(early, "etcd-0")
	if lost := c.lostWrites(late, "etcd-0"); len(lost) != len(late) {
		t.Errorf("after restoring older volumes, %d writes count as lost, want %d", len(lost), len(late))
	}

	c.strandVolume("etcd-1")
	c.deletePods("etcd-1")
	c.awaitPod("etcd-1", "cannot be scheduled", pod.unschedulable)

	// A member without its data exits, and the harness notices the restart.
	c.wipeVolume("etcd-2")
	c.must(kubernetes.Poll(kubernetes.Patience, func() error {
		if c.checkRestarts() == nil {
			return errors.New("etcd-2 did not restart after its volume was wiped")
		}
		return nil
	}))
	c.kills[c.pod("etcd-2").Metadata.UID] = math.MaxInt
}

// awaitAddresses waits until the name of a Service has n addresses.
func (c *testCase) awaitAddresses(service string, n int) {
	c.t.Helper()
	c.eventually(fmt.Sprintf("%s has %d addresses", service, n), func() error {
		if got := c.node.names.lookup(service + "." + c.namespace + serviceDomain); len(got) != n {
			return fmt.Errorf("the addresses are %v", got)
		}
		return nil
	})
}
