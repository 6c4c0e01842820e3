package kubernetes

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"keelson/test/harness"
)

const (
	replicas    = 120
	shop        = "/api/v1/namespaces/shop"
	deployments = "/apis/apps/v1/namespaces/shop/deployments"
	widgets     = "/apis/example.com/v1/namespaces/shop/widgets"
)

func named(name string) string { return fmt.Sprintf(`{"metadata": {"name": %q}}`, name) }

// createShop fills the namespace shop, and waits until the controllers have created its pods.
func (c *cluster) createShop() {
	c.do(http.MethodPost, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `{
		"metadata": {"name": "widgets.example.com"},
		"spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
			"versions": [{"name": "v1", "served": true, "storage": true,
				"schema": {"openAPIV3Schema": {"type": "object"}}}]}}`)
	c.eventually("widgets are served", func() bool { return c.exists(widgets) })
	c.startControllers()
	c.do(http.MethodPost, "/api/v1/namespaces", named("shop"))
	c.do(http.MethodPost, widgets, `{"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}}`)
	c.do(http.MethodPost, shop+"/secrets", named("password"))
	c.do(http.MethodPost, shop+"/services",
		`{"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}}`)
	c.do(http.MethodPost, shop+"/persistentvolumeclaims", `{"metadata": {"name": "data"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}`)
	c.do(http.MethodPost, deployments, fmt.Sprintf(`{"metadata": {"name": "web"},
		"spec": {"replicas": %d, "selector": {"matchLabels": {"app": "web"}}, "template": {
			"metadata": {"labels": {"app": "web"}},
			"spec": {"containers": [{"name": "web", "image": "web"}]}}}}`, replicas))
	c.eventually("all pods exist", func() bool { return len(c.list(shop+"/pods")) == replicas })
}

// shopObjects returns the UID of each object in the namespace shop by its path.
func (c *cluster) shopObjects() map[string]string {
	all := map[string]string{}
	for _, path := range []string{
		shop + "/pods", shop + "/secrets", shop + "/services", shop + "/persistentvolumeclaims",
		deployments, "/apis/apps/v1/namespaces/shop/replicasets", widgets,
	} {
		for name, uid := range c.list(path) {
			all[path+"/"+name] = uid
		}
	}
	return all
}

// checkShop waits until the Deployment reports all of its replicas, and then compares the objects.
func (c *cluster) checkShop(after string, want map[string]string) {
	c.t.Helper()
	c.eventually("the Deployment is up to date", func() bool {
		var d struct {
			Metadata struct{ Generation int }
			Status   struct{ ObservedGeneration, Replicas int }
		}
		text, err := c.Request(http.MethodGet, deployments+"/web", "")
		must(c.t, err)
		must(c.t, json.Unmarshal(text, &d))
		return d.Status.ObservedGeneration == d.Metadata.Generation && d.Status.Replicas == replicas
	})
	got := c.shopObjects()
	same := 0
	for path, uid := range want {
		if got[path] == uid {
			same++
		}
	}
	if !maps.Equal(got, want) {
		c.t.Fatalf("after %s, the namespace has %d objects, %d of them originals; want exactly the %d originals",
			after, len(got), same, len(want))
	}
}

func TestUndoNamespace(t *testing.T) {
	c := startCluster(t)
	c.createShop()
	want, before := c.shopObjects(), c.revision()
	undo := func(source string) {
		t.Helper()
		out := c.etcdctl("undo", "--namespace", "shop", "--rev", before, "--yes")
		t.Log(out)
		if !strings.Contains(out, source) {
			t.Errorf("undo printed %q, want %q", out, source)
		}
	}

	c.do(http.MethodDelete, deployments+"/web", "")
	c.eventually("the pods are gone", func() bool { return len(c.list(shop+"/pods")) == 0 })
	undo("in the history")
	c.checkShop("undoing the deletion of the Deployment", want)

	c.do(http.MethodDelete, shop, "")
	c.eventually("the namespace is gone", func() bool { return !c.exists(shop) })
	const namesake = "/api/v1/namespaces/default/configmaps"
	c.do(http.MethodPost, namesake, named("shop"))
	c.etcdctl("compact", c.revision())
	undo("in the backup")
	c.checkShop("undoing the deletion of the namespace", want)
	if !c.exists(namesake + "/shop") {
		t.Error("undo deleted a ConfigMap named shop in another namespace")
	}

	// The finalizer keeps the namespace terminating.
	c.do(http.MethodPost, shop+"/configmaps", `{"metadata": {"name": "stuck", "finalizers": ["example.com/stuck"]}}`)
	c.do(http.MethodDelete, shop, "")
	c.eventually("the pods are gone", func() bool { return len(c.list(shop+"/pods")) == 0 })
	undo("in the backup")
	c.checkShop("undoing a deletion that is in progress", want)
}

// TestTwoRestores checks that a running API server notices a second restore, which goes further back than the first.
func TestTwoRestores(t *testing.T) {
	c := startCluster(t)
	const configMaps = "/api/v1/namespaces/default/configmaps"
	create := func(name string) {
		c.eventually("a ConfigMap is created", func() bool {
			_, err := c.Request(http.MethodPost, configMaps, named(name))
			return err == nil || c.exists(configMaps+"/"+name)
		})
	}
	var status struct {
		Generation  string
		LogRevision json.Number `json:"log_revision"`
	}
	var points []string
	for _, name := range []string{"a", "b", "c"} {
		create(name)
		revision := json.Number(c.revision())
		c.eventually("the backups are up to date", func() bool {
			// The command fails until the first backup is complete.
			out, _ := harness.Command(t, "etcdctl", "backup", "status", "-w=json", "--endpoints", c.member.ClientURL()).Output()
			_ = json.Unmarshal(out, &status)
			saved, _ := status.LogRevision.Int64()
			wanted, _ := revision.Int64()
			return saved >= wanted
		})
		points = append(points, status.Generation+":"+status.LogRevision.String())
	}

	for i, want := range [][]string{{"a", "b", "new"}, {"a", "newer"}} {
		m := c.member
		m.Kill()
		must(t, os.RemoveAll(m.Dir))
		harness.Run(t, "etcdutl", "backup", "restore", c.backupURL, points[1-i], "--name", m.Name, "--data-dir", m.Dir)
		m.Start()
		create(want[len(want)-1])
		// With resourceVersion=0, the list comes from the API server's cache.
		for _, path := range []string{configMaps + "?resourceVersion=0", configMaps} {
			c.eventually(fmt.Sprintf("%s lists %v after restore %d", path, want, i+1), func() bool {
				return slices.Equal(slices.Sorted(maps.Keys(c.list(path))), want)
			})
		}
	}
}
