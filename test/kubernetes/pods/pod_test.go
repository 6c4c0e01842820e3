//go:build linux

package pods

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const keptLogsDir = "/var/log/kept"

type pod struct {
	object
	Spec struct {
		Containers []struct{ Image string }
	}
	Status struct {
		Phase, PodIP      string
		Conditions        []condition
		ContainerStatuses []struct {
			ContainerID  string
			RestartCount int
		}
	}
}

type condition struct{ Type, Status, Reason string }

func (p pod) ready() bool {
	ready := slices.Contains(p.Status.Conditions, condition{Type: "Ready", Status: "True"})
	return ready && p.Metadata.DeletionTimestamp == ""
}

func (p pod) unschedulable() bool {
	return slices.Contains(p.Status.Conditions, condition{"PodScheduled", "False", "Unschedulable"})
}

func (p pod) restarts() int {
	restarts := 0
	for _, container := range p.Status.ContainerStatuses {
		restarts += container.RestartCount
	}
	return restarts
}

func (p pod) String() string {
	return fmt.Sprintf("%s (%s, address %q, ready: %t, restarts: %d)",
		p.Metadata.Name, p.Status.Phase, p.Status.PodIP, p.ready(), p.restarts())
}

// keepLogs makes hard links to a pod's logs, because the kubelet deletes the logs together with the pod.
func keepLogs(p pod) {
	logs, _ := filepath.Glob("/var/log/pods/*_" + p.Metadata.UID + "/*/*.log")
	dir := filepath.Join(keptLogsDir, p.Metadata.UID)
	os.MkdirAll(dir, 0o755)
	for _, log := range logs {
		os.Link(log, filepath.Join(dir, filepath.Base(log))) // fails if the link exists
	}
}

// log returns the output of all containers that the pod has run, even if the pod has been deleted.
func (p pod) log() string {
	keepLogs(p)
	logs, _ := filepath.Glob(filepath.Join(keptLogsDir, p.Metadata.UID, "*"))
	var all strings.Builder
	for _, log := range logs {
		text, _ := os.ReadFile(log)
		all.Write(text)
	}
	return all.String()
}

// podNames returns the names of the first n pods of the StatefulSet, which is named etcd in every case.
func podNames(n int) []string {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprintf("etcd-%d", i))
	}
	return names
}

// pod returns the current pod with the given name, or the zero value.
func (c *testCase) pod(name string) pod { return c.node.pods.current(c.namespace)[name] }

// awaitPods waits until the namespace has exactly the first n pods, and all of them are ready.
func (c *testCase) awaitPods(n int) {
	c.t.Helper()
	c.eventually(fmt.Sprintf("exactly %d pods exist and are ready", n), func() error {
		pods := c.node.pods.current(c.namespace)
		if len(pods) != n || slices.ContainsFunc(podNames(n), func(name string) bool { return !pods[name].ready() }) {
			return fmt.Errorf("the pods are %v", pods)
		}
		return nil
	})
}

// awaitPod waits until the pod with the given name satisfies ok.
func (c *testCase) awaitPod(name, what string, ok func(pod) bool) {
	c.t.Helper()
	c.eventually(name+" "+what, func() error {
		if p := c.pod(name); !ok(p) {
			return fmt.Errorf("the pod is %v", p)
		}
		return nil
	})
}

// deletePods deletes pods at the same time, and waits until they are gone. The StatefulSet then replaces them.
func (c *testCase) deletePods(names ...string) {
	c.t.Helper()
	old := c.node.pods.current(c.namespace)
	for _, name := range names {
		c.request(http.MethodDelete, c.path("pods/"+name), "")
	}
	for _, name := range names {
		c.awaitGone(old[name])
	}
}

// evict does to a pod what "kubectl drain" does, including the wait for the PodDisruptionBudget's permission.
func (c *testCase) evict(name string) {
	c.t.Helper()
	old := c.pod(name)
	c.eventually(name+" is evicted", func() error { return c.tryEvict(name) })
	c.awaitGone(old)
}

func (c *testCase) tryEvict(name string) error {
	_, err := c.node.Request(http.MethodPost, c.path("pods/"+name+"/eviction"),
		fmt.Sprintf(`{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}`, name))
	return err
}

func (c *testCase) awaitGone(old pod) {
	c.t.Helper()
	c.awaitPod(old.Metadata.Name, "is gone", func(p pod) bool { return p.Metadata.UID != old.Metadata.UID })
}

// kill sends SIGKILL to the containers of pods, and waits until the kubelet has restarted them.
func (c *testCase) kill(names ...string) {
	c.t.Helper()
	old := c.node.pods.current(c.namespace)
	for _, name := range names {
		c.kills[old[name].Metadata.UID]++
		id := strings.TrimPrefix(old[name].Status.ContainerStatuses[0].ContainerID, "containerd://")
		c.run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL", id)
	}
	for _, name := range names {
		c.awaitPod(name, "has restarted", func(p pod) bool { return p.restarts() > old[name].restarts() })
	}
}

// checkRestarts reports a container that has restarted without being killed, even if its pod is gone by now.
func (c *testCase) checkRestarts() error {
	for _, p := range c.node.pods.history(c.namespace) {
		if want := c.kills[p.Metadata.UID]; p.restarts() > want {
			return fmt.Errorf("the container of %s restarted %d times, want %d", p.Metadata.Name, p.restarts(), want)
		}
	}
	return nil
}

// isolate drops all packets between the given pods and the other pods, until the returned function is called. The
// pods still reach each other, the kubelet, the name server, the bucket and the test's clients. The partition
// applies to addresses, so it does not extend to a pod's successor.
func (c *testCase) isolate(names ...string) (heal func()) {
	c.t.Helper()
	var addresses []string
	for _, name := range names {
		addresses = append(addresses, c.pod(name).Status.PodIP)
	}
	table := "bridge " + c.namespace + "-" + strings.Join(names, "-")
	_, err := run(strings.NewReader(fmt.Sprintf(`table %s {
		chain partition {
			type filter hook forward priority 0
			ip saddr {%[2]s} ip daddr != {%[2]s} drop
			ip saddr != {%[2]s} ip daddr {%[2]s} drop
		}
	}
	`, table, strings.Join(addresses, ", "))), "nft", "--file", "/dev/stdin")
	c.must(err)
	return func() { c.run("nft", "delete table "+table) }
}
