//go:build linux

package pods

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"keelson/test/kubernetes"
)

const (
	chart = packagingDir + "/helm/etcd"
	// quietPeriod is how long a test watches for something that must not happen. Members act on what they have seen
	// for ten seconds, so it has to be well above that.
	quietPeriod = 30 * time.Second
)

func setFlags(values []string) []string {
	var flags []string
	for _, value := range values {
		flags = append(flags, "--set="+value)
	}
	return flags
}

// install installs the chart with its defaults and the given NAME=VALUE pairs. It returns once three members serve
// a writer.
func (c *testCase) install(values ...string) (membership, *writer) {
	c.t.Helper()
	c.helm(append([]string{"install", "etcd", chart}, setFlags(values)...)...)
	c.readPassword()
	m := c.awaitCluster(3)
	w := c.startWriter()
	w.awaitWrites(podNames(3)...)
	return m, w
}

func (c *testCase) readPassword() {
	c.t.Helper()
	password, err := base64.StdEncoding.DecodeString(
		c.kubectl("get", "secret/etcd", "--output=jsonpath={.data.etcd-root-password}"))
	c.must(err)
	c.password = string(password)
}

// tryUpgrade changes some of the release's values, and does not wait for the result.
func (c *testCase) tryUpgrade(values ...string) error {
	_, err := c.tryHelm(append([]string{"upgrade", "etcd", chart, "--reuse-values"}, setFlags(values)...)...)
	return err
}

func (c *testCase) upgrade(values ...string) {
	c.t.Helper()
	c.must(c.tryUpgrade(values...))
}

// endPermit makes the permit to create an empty cluster look as it does an hour after the install.
func (c *testCase) endPermit() {
	c.t.Helper()
	c.upgrade("bootstrapUntil=" + time.Now().Add(-time.Minute).UTC().Format(time.RFC3339))
}

// readyz returns the body of a pod's /readyz, whatever the response's status.
func (c *testCase) readyz(name string) (string, error) {
	address := c.pod(name).Status.PodIP
	if address == "" {
		return "", fmt.Errorf("%s has no address", name)
	}
	response, err := (&http.Client{Timeout: requestTimeout}).Get("http://" + address + ":2381/readyz")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return string(text), err
}

// checkWaiting checks that the pods say why they are waiting, and that they do not become ready.
func (c *testCase) checkWaiting(reason string, names ...string) {
	c.t.Helper()
	pattern := regexp.MustCompile("waiting: .*" + reason)
	for _, name := range names {
		c.eventually(fmt.Sprintf("/readyz of %s matches %q", name, pattern), func() error {
			text, err := c.readyz(name)
			if err == nil && !pattern.MatchString(text) {
				err = fmt.Errorf("the response is %q", text)
			}
			return err
		})
	}
	c.throughout(quietPeriod, "waiting pods do not become ready", func() error {
		if i := slices.IndexFunc(names, func(name string) bool { return c.pod(name).ready() }); i >= 0 {
			return fmt.Errorf("%s is ready", names[i])
		}
		return nil
	})
}

// checkSamePods checks that none of the given pods has been replaced.
func (c *testCase) checkSamePods(before map[string]pod) {
	c.t.Helper()
	for name, old := range before {
		if c.pod(name).Metadata.UID != old.Metadata.UID {
			c.t.Errorf("%s was replaced, want it to keep running", name)
		}
	}
}

// awaitRollout waits until all of the given pods have been replaced, and three pods are ready.
func (c *testCase) awaitRollout(before map[string]pod) membership {
	c.t.Helper()
	for _, name := range []string{"etcd-2", "etcd-1", "etcd-0"} {
		c.awaitGone(before[name])
	}
	return c.awaitCluster(3)
}

func notReady(p pod) bool { return !p.ready() }

func TestInstall(t *testing.T) {
	c := newCase(t)
	// An install should take at most a minute, but in CI other suites compete for the CPUs.
	limit := kubernetes.Patience
	if *long {
		limit = time.Minute
	}
	c.helm("install", "etcd", chart, "--wait", "--timeout="+limit.String())
	c.readPassword()
	c.awaitCluster(3)
	c.startWriter().check(3)
	c.etcdctl("etcd-0", "endpoint", "health", "--cluster")
	if out := c.etcdctl("etcd-1", "auth", "status"); !strings.Contains(out, "Authentication Status: true") {
		t.Errorf("etcdctl auth status printed %q, want authentication to be enabled", out)
	}
}

func TestDeleteOneClaim(t *testing.T) {
	c := newCase(t)
	before, w := c.install()
	// etcd-0 is the harder case, because it is the member that would create a new cluster.
	c.deleteClaims("etcd-0")
	w.awaitWrites("etcd-1", "etcd-2")
	c.checkMembers(before, c.awaitCluster(3), "etcd-0")
	w.check(3)
}

func TestScale(t *testing.T) {
	c := newCase(t)
	three, w := c.install()
	pods := c.node.pods.current(c.namespace)

	c.upgrade("replicaCount=5")
	five := c.awaitCluster(5)
	c.checkMembers(three, five)
	w.check(5)

	c.upgrade("replicaCount=3")
	c.checkMembers(three, c.awaitCluster(3))
	w.check(3)
	c.checkSamePods(pods)
}

func TestScaleUpOnOldClaims(t *testing.T) {
	c := newLongCase(t)
	_, w := c.install()
	c.upgrade("replicaCount=5")
	five := c.awaitCluster(5)
	w.check(5)
	c.upgrade("replicaCount=3")
	c.awaitCluster(3)

	c.upgrade("replicaCount=5")
	c.checkMembers(five, c.awaitCluster(5), "etcd-3", "etcd-4")
	w.check(5)
	for _, name := range []string{"etcd-3", "etcd-4"} {
		if kept, _ := filepath.Glob(c.claim(name).dir() + "/data/member.before-*"); len(kept) != 1 {
			t.Errorf("%s has set aside the directories %q, want one", name, kept)
		}
	}
}

func TestShrinkToOne(t *testing.T) {
	c := newLongCase(t)
	before, w := c.install()
	if err := c.tryUpgrade("replicaCount=1"); err == nil || !strings.Contains(err.Error(), "members=1") {
		t.Fatalf("going to one pod in one step returned %v, want an error that recommends members=1", err)
	}
	c.upgrade("members=1")
	c.checkMembers(before, c.awaitMembers(1))
	// The chart refuses the second step until the removed members' pods are no longer ready.
	c.eventually("the chart accepts replicaCount=1", func() error { return c.tryUpgrade("replicaCount=1") })
	c.checkMembers(before, c.awaitCluster(1))
	w.check(1)
}

func TestSameMembersReturn(t *testing.T) {
	c := newLongCase(t)
	before, w := c.install()
	for _, event := range []struct {
		name   string
		happen func()
	}{
		{"a pod is deleted", func() { c.deletePods("etcd-0") }},
		{"the node is drained", func() {
			for _, name := range podNames(3) {
				c.evict(name)
				// The PodDisruptionBudget must have kept the other two pods.
				for _, other := range podNames(3) {
					if other != name && !c.pod(other).ready() {
						t.Errorf("%s was evicted while %s was not ready", name, other)
					}
				}
			}
		}},
		{"all pods are killed", func() { c.kill(podNames(3)...) }},
		{"all pods are deleted", func() { c.deletePods(podNames(3)...) }},
		{"the release is scaled to 0 and back", func() {
			c.upgrade("replicaCount=0")
			c.awaitPods(0)
			c.upgrade("replicaCount=3")
		}},
	} {
		t.Log(event.name)
		event.happen()
		c.checkMembers(before, c.awaitCluster(3))
		w.check(3)
	}
}

func TestLoseNodeWithLocalVolume(t *testing.T) {
	c := newLongCase(t)
	before, w := c.install()
	c.strandVolume("etcd-1")
	c.deletePods("etcd-1")
	c.awaitPod("etcd-1", "cannot be scheduled", pod.unschedulable)
	c.checkMembersStay(before)
	w.awaitWrites("etcd-0", "etcd-2")

	c.deleteClaims("etcd-1")
	c.checkMembers(before, c.awaitCluster(3), "etcd-1")
	w.check(3)
}

// checkMembersStay checks that no member is added, removed or replaced for a while.
func (c *testCase) checkMembersStay(before membership) {
	c.t.Helper()
	c.throughout(quietPeriod, "no container restarts", c.checkRestarts)
	c.checkMembers(before, c.awaitMembers(len(before.ids)))
}

func TestKubectlScale(t *testing.T) {
	c := newLongCase(t)
	before, w := c.install()

	c.scale(5)
	c.checkWaiting("list", "etcd-3", "etcd-4")
	c.checkMembers(before, c.awaitMembers(3))

	c.scale(2)
	c.awaitPods(2)
	c.checkMembersStay(before)
	w.check(2)

	c.scale(1)
	c.awaitPod("etcd-0", "is not ready", notReady)
	acknowledged := len(w.acknowledged())
	c.throughout(quietPeriod, "a minority accepts no writes", func() error {
		if writes := w.acknowledged()[acknowledged:]; len(writes) > 0 {
			return fmt.Errorf("%+v succeeded", writes[0])
		}
		return nil
	})

	c.scale(3)
	c.checkMembers(before, c.awaitCluster(3))
	w.check(3)
}

func TestRolloutWithBrokenMember(t *testing.T) {
	c := newLongCase(t)
	before, w := c.install()
	pods := c.node.pods.current(c.namespace)
	heal := c.isolate("etcd-0")
	c.awaitPod("etcd-0", "is not ready", notReady)
	c.upgrade("podAnnotations.rollout=second")
	// Kubernetes starts with the last pod, although that leaves only one working member.
	c.awaitGone(pods["etcd-2"])
	heal()
	c.checkMembers(before, c.awaitRollout(pods))
	w.check(3)
}

// TestLaggingNames replaces a member while the others still resolve its name to the old pod's address.
func TestLaggingNames(t *testing.T) {
	c := newLongCase(t)
	before, w := c.install()
	catchUp := c.freezeNames()
	c.deleteClaims("etcd-0")
	c.awaitPod("etcd-0", "is running", func(p pod) bool { return p.Status.Phase == "Running" })
	c.checkWaiting("", "etcd-0")
	w.awaitWrites("etcd-1", "etcd-2")
	catchUp()
	c.checkMembers(before, c.awaitCluster(3), "etcd-0")
	w.check(3)
}

// TestManifest runs the manifest that is generated from the chart, in the case's namespace and with a permit.
func TestManifest(t *testing.T) {
	c := newLongCase(t)
	manifest, err := os.ReadFile(packagingDir + "/kubernetes/statefulset.yaml")
	c.must(err)
	c.create(strings.NewReplacer(
		`namespace: "etcd"`, "namespace: "+c.namespace,
		".etcd.svc.", "."+c.namespace+".svc.",
		`bootstrap-until: "never"`, `bootstrap-until: "`+time.Now().Add(time.Hour).UTC().Format(time.RFC3339)+`"`,
	).Replace(string(manifest)))
	before := c.awaitCluster(3)
	w := c.startWriter()
	c.deleteClaims("etcd-2")
	c.checkMembers(before, c.awaitCluster(3), "etcd-2")
	w.check(3)
}
