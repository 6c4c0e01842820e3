//go:build linux

package pods

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
)

// TestMoveFromBitnami follows docs/start/bitnami.md, starting from real etcd in a StatefulSet that imitates
// Bitnami's. Bitnami's own image and scripts are not available.
func TestMoveFromBitnami(t *testing.T) {
	for _, version := range []string{"3.5", "3.6"} {
		for _, component := range []bool{false, true} {
			t.Run(fmt.Sprintf("etcd=%s,component=%t", version, component), func(t *testing.T) {
				testMove(t, version, component)
			})
		}
	}
}

func testMove(t *testing.T, version string, component bool) {
	c := newLongCase(t)
	program := binDir + "/etcd-" + version
	if _, err := os.Stat(program); err != nil {
		t.Skipf("KEELSON_ETCD%s_BIN is not set", strings.ReplaceAll(version, ".", ""))
	}
	image := "localhost/etcd:" + version + "-" + c.namespace
	c.must(loadImage(image, program, "etcd"))
	c.helm("install", "parent", parentChart, "--set", fmt.Sprintf("image=%s,component=%t", image, component))
	before := c.awaitCluster(3)
	c.enableAuthentication()
	watch := c.startWatcher()
	w := c.startWriter()
	w.check(3)
	pods := c.node.pods.current(c.namespace)

	c.kubectl("annotate", "statefulset,service,secret,configmap", "--selector=app.kubernetes.io/name=etcd",
		"helm.sh/resource-policy=keep")
	c.helm("upgrade", "parent", parentChart, "--reuse-values", "--set=enabled=false")
	selector := `{"app.kubernetes.io/name": "etcd", "app.kubernetes.io/instance": "parent"`
	if component {
		selector += `, "app.kubernetes.io/component": "etcd"`
	}
	install := []string{
		"install", "etcd", chart, "--take-ownership", "--set=fullnameOverride=etcd,bootstrapUntil=never",
		"--set-json=selectorLabels=" + selector + "}",
	}
	c.helm(append(install, "--dry-run=server", "--hide-secret")...)
	c.kubectl("delete", "statefulset/etcd", "--cascade=orphan")
	c.helm(install...)

	c.checkMembers(before, c.awaitRollout(pods))
	for name, p := range c.node.pods.current(c.namespace) {
		if got := p.Spec.Containers[0].Image; got != keelsonImage {
			t.Errorf("%s runs %s, want %s", name, got, keelsonImage)
		}
	}
	w.check(3)
	writes := w.acknowledged()
	c.eventually("the watch has seen every write", func() error {
		events, err := watch.seen()
		c.must(err)
		for _, a := range writes {
			if !slices.Contains(events, write{key: a.key, revision: a.revision}) {
				return fmt.Errorf("it has not seen %+v", a)
			}
		}
		return nil
	})

	// The members now manage themselves.
	c.deleteClaims("etcd-1")
	c.checkMembers(before, c.awaitCluster(3), "etcd-1")
	w.check(3)
}

// enableAuthentication does what the entry point of Bitnami's image does.
func (c *testCase) enableAuthentication() {
	c.t.Helper()
	c.readPassword()
	client := c.clients["etcd-0"]
	_, err := client.UserAdd(c.t.Context(), "root", c.password)
	c.must(err)
	_, err = client.UserGrantRole(c.t.Context(), "root", "root")
	c.must(err)
	_, err = client.AuthEnable(c.t.Context())
	c.must(err)
	clear(c.clients) // they have no password
}

// A watcher records the events of the writer's keys, with one client that moves between the pods.
type watcher struct {
	mu       sync.Mutex
	events   []write
	revision int64 // of the last event
	problem  error
}

func (c *testCase) startWatcher() *watcher {
	c.t.Helper()
	var client *clientv3.Client
	c.eventually("the watching client has logged in", func() (err error) {
		client, err = c.connect(podNames(3)...)
		return err
	})
	c.t.Cleanup(func() { client.Close() })
	w, ctx := &watcher{}, c.t.Context()
	go func() {
		for ctx.Err() == nil && w.problem == nil {
			for response := range client.Watch(ctx, writerPrefix, clientv3.WithPrefix(), clientv3.WithRev(w.revision+1)) {
				w.record(response)
			}
		}
	}()
	return w
}

func (w *watcher) record(response clientv3.WatchResponse) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// etcd's client logs in again whenever it reconnects, and ends the watch if that coincides with a change of
	// leader. An application then resumes the watch, as the caller does.
	var failure rpctypes.EtcdError
	unavailable := errors.As(response.Err(), &failure) && failure.Code() == codes.Unavailable
	if response.Err() != nil && !unavailable {
		w.problem = fmt.Errorf("the watch ended: %w", response.Err())
	}
	for _, e := range response.Events {
		if e.Kv.ModRevision <= w.revision {
			w.problem = fmt.Errorf("the watch delivered revision %d after %d", e.Kv.ModRevision, w.revision)
		}
		w.revision = e.Kv.ModRevision
		w.events = append(w.events, write{key: string(e.Kv.Key), revision: w.revision})
	}
}

// seen returns the events so far, and an error if the watch has failed or has delivered events out of order.
func (w *watcher) seen() ([]write, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.events), w.problem
}
