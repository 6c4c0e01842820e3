//go:build linux

package pods

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/test/kubernetes"
)

// A testCase is one test's Kubernetes namespace. Its methods must be called from the test's goroutine.
type testCase struct {
	t         *testing.T
	node      *node
	namespace string
	started   time.Time

	password string                      // root's password, if the cluster requires one
	clients  map[string]*clientv3.Client // by pod name
	kills    map[string]int              // how often the test has killed each pod's container, by the pod's UID
}

var caseCount atomic.Int32

// newCase makes the test parallel and gives it a namespace. The first call starts Kubernetes.
func newCase(t *testing.T) *testCase {
	t.Helper()
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=pods")
	}
	if unavailable != nil {
		kubernetes.Unavailable(t, unavailable.Error())
	}
	t.Parallel()
	n, err := sharedNode()
	if err != nil {
		t.Fatal(err)
	}
	c := &testCase{
		t: t, node: n, namespace: fmt.Sprintf("case-%d", caseCount.Add(1)), started: time.Now(),
		clients: map[string]*clientv3.Client{}, kills: map[string]int{},
	}
	c.request(http.MethodPost, "/api/v1/namespaces", fmt.Sprintf(`{"metadata": {"name": %q}}`, c.namespace))
	t.Cleanup(c.finish)
	return c
}

// newLongCase is like newCase for a test that runs only with -pods.long.
func newLongCase(t *testing.T) *testCase {
	t.Helper()
	if !*long {
		t.Skip("slow test; run make -C test pods-long")
	}
	return newCase(t)
}

// finish checks the restart counts, describes a failure, and frees the case's CPU time and memory.
func (c *testCase) finish() {
	if err := c.checkRestarts(); err != nil && !c.t.Failed() {
		c.t.Error(err)
	}
	if c.t.Failed() {
		c.describe()
	}
	c.request(http.MethodDelete, "/apis/apps/v1/namespaces/"+c.namespace+"/statefulsets", "")
	c.request(http.MethodDelete, c.path("pods?gracePeriodSeconds=1"), "")
	err := kubernetes.Poll(kubernetes.Patience, func() error {
		if pods := c.node.pods.current(c.namespace); len(pods) > 0 {
			return fmt.Errorf("the pods %v still exist after the test", pods)
		}
		return nil
	})
	c.must(err)
	c.must(os.RemoveAll(filepath.Join(volumesDir, c.namespace)))
}

func (c *testCase) describe() {
	if err := c.node.checkRunning(); err != nil {
		c.t.Logf("%v\n%s", err, c.node.logs(15))
	}
	events, _ := c.tryKubectl("get", "events", "--field-selector=type=Warning", "--sort-by=.lastTimestamp")
	c.t.Logf("warnings from Kubernetes:\n%s", events)
	for _, p := range c.node.pods.history(c.namespace) {
		lines := strings.SplitAfter(p.log(), "\n")
		c.t.Logf("last lines of the log of %v:\n%s", p, strings.Join(lines[max(0, len(lines)-*logLines):], ""))
	}
}

func (c *testCase) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// eventually waits until check succeeds. It fails the test as soon as a container restarts unexpectedly.
func (c *testCase) eventually(what string, check func() error) {
	c.t.Helper()
	c.within(kubernetes.Patience, what, check)
}

// within is like eventually for an event that is meant to take minutes.
func (c *testCase) within(limit time.Duration, what string, check func() error) {
	c.t.Helper()
	err := kubernetes.Poll(limit, func() error {
		if c.checkRestarts() != nil || c.node.checkRunning() != nil {
			return nil
		}
		return check()
	})
	if err := errors.Join(err, c.checkRestarts(), c.node.checkRunning()); err != nil {
		c.t.Fatalf("waiting until %s: %v", what, err)
	}
	c.t.Logf("%4.0fs: %s", time.Since(c.started).Seconds(), what)
}

// throughout fails the test if check fails at any time during the period. It is for things that must not happen.
func (c *testCase) throughout(period time.Duration, what string, check func() error) {
	c.t.Helper()
	poll := time.NewTicker(500 * time.Millisecond)
	defer poll.Stop()
	for end := time.Now().Add(period); time.Now().Before(end); <-poll.C {
		if err := check(); err != nil {
			c.t.Fatalf("checking that %s: %v", what, err)
		}
	}
}

// path returns the API path of a core resource in the case's namespace.
func (c *testCase) path(resource string) string {
	return "/api/v1/namespaces/" + c.namespace + "/" + resource
}

func (c *testCase) request(method, path, body string) {
	c.t.Helper()
	_, err := c.node.Request(method, path, body)
	c.must(err)
}

func (c *testCase) run(program string, args ...string) string {
	c.t.Helper()
	out, err := run(nil, program, args...)
	c.must(err)
	return out
}

// scope prepends the flags that point kubectl or helm to the case's namespace.
func (c *testCase) scope(args ...string) []string {
	return append([]string{"--kubeconfig", c.node.Kubeconfig, "--namespace", c.namespace}, args...)
}

func (c *testCase) tryKubectl(args ...string) (string, error) {
	return run(nil, "kubectl", c.scope(args...)...)
}

func (c *testCase) kubectl(args ...string) string {
	c.t.Helper()
	return c.run("kubectl", c.scope(args...)...)
}

// create creates the objects of a YAML manifest.
func (c *testCase) create(manifest string) {
	c.t.Helper()
	_, err := run(strings.NewReader(manifest), "kubectl", c.scope("create", "--validate=false", "--filename=-")...)
	c.must(err)
}

// tryEtcdctl runs etcdctl in a pod, with "kubectl exec", and returns its standard output.
func (c *testCase) tryEtcdctl(pod string, args ...string) (string, error) {
	return c.tryKubectl(append([]string{"exec", pod, "--", "etcdctl"}, args...)...)
}

func (c *testCase) etcdctl(pod string, args ...string) string {
	c.t.Helper()
	out, err := c.tryEtcdctl(pod, args...)
	c.must(err)
	return out
}

func (c *testCase) tryHelm(args ...string) (string, error) {
	return run(nil, "helm", c.scope(args...)...)
}

func (c *testCase) helm(args ...string) string {
	c.t.Helper()
	return c.run("helm", c.scope(args...)...)
}

// scale sets the number of pods without Helm.
func (c *testCase) scale(replicas int) {
	c.t.Helper()
	c.kubectl("scale", "statefulset/etcd", fmt.Sprintf("--replicas=%d", replicas))
}
