package packaging

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

const chart = "helm/etcd"

// A release is a set of Kubernetes objects, keyed by "Kind/name".
type release map[string]map[string]any

// get returns the field at a path of map keys and list indexes, or nil if there is none.
func (r release) get(object string, path ...any) any {
	var at any = r[object]
	for _, step := range path {
		switch step := step.(type) {
		case string:
			fields, _ := at.(map[string]any)
			at = fields[step]
		case int:
			list, _ := at.([]any)
			if step >= len(list) {
				return nil
			}
			at = list[step]
		}
	}
	return at
}

// text returns the field at a path as a string. Maps and lists are formatted as YAML.
func (r release) text(object string, path ...any) string {
	value := r.get(object, path...)
	if s, ok := value.(string); ok {
		return s
	}
	text, _ := yaml.Marshal(value) // The value was parsed from YAML.
	return strings.TrimSpace(string(text))
}

// helm runs `helm template` for the release etcd in the namespace etcd. If installed is nil, Helm has no cluster, as
// under Argo CD. Otherwise the chart can look up those objects.
func helm(t *testing.T, installed release, args ...string) (string, error) {
	t.Helper()
	if testing.Short() {
		t.Skip("runs helm")
	}
	program, err := exec.LookPath("helm")
	if err != nil {
		if os.Getenv("KEELSON_REQUIRE_KUBERNETES") != "" {
			t.Fatal(err)
		}
		t.Skip("helm is not installed; conda-forge has it as kubernetes-helm")
	}
	// Go's test cache notices changes only in files that the test itself has opened.
	for _, dir := range []string{chart, "testdata"} {
		if err := filepath.WalkDir(dir, func(_ string, _ fs.DirEntry, err error) error { return err }); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command(program, append([]string{"template", "etcd", chart, "--namespace=etcd"}, args...)...)
	home := t.TempDir()
	cmd.Env = []string{"HOME=" + home}
	if installed != nil {
		server := httptest.NewServer(apiServer(installed))
		defer server.Close()
		cmd.Args = append(cmd.Args, "--dry-run=server", "--disable-openapi-validation", "--take-ownership",
			"--kube-apiserver="+server.URL)
	}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("helm template %s: %w\n%s", strings.Join(args, " "), err, &stderr)
	}
	return string(out), nil
}

// render is like helm, but fails the test on an error and parses the output.
func render(t *testing.T, installed release, args ...string) release {
	t.Helper()
	out, err := helm(t, installed, args...)
	if err != nil {
		t.Fatal(err)
	}
	return parseRelease(t, out)
}

func parseRelease(t *testing.T, text string) release {
	t.Helper()
	r := release{}
	for part := range strings.SplitSeq(text, "\n---\n") {
		var o map[string]any
		if err := yaml.UnmarshalStrict([]byte(part), &o); err != nil {
			t.Fatalf("parsing an object: %v\n%s", err, part)
		}
		metadata, _ := o["metadata"].(map[string]any)
		r[fmt.Sprintf("%s/%s", o["kind"], metadata["name"])] = o
	}
	return r
}

// apiKinds lists the kinds that the chart creates or looks up, by the path of their API group.
var apiKinds = map[string][]string{
	"/api/v1":                        {"ConfigMap", "PersistentVolumeClaim", "Pod", "Secret", "Service", "ServiceAccount"},
	"/apis/apps/v1":                  {"StatefulSet"},
	"/apis/policy/v1":                {"PodDisruptionBudget"},
	"/apis/networking.k8s.io/v1":     {"NetworkPolicy"},
	"/apis/monitoring.coreos.com/v1": {"PodMonitor", "PrometheusRule", "ServiceMonitor"},
}

// apiServer serves as much of the Kubernetes API as Helm needs to look up the installed objects.
func apiServer(installed release) http.Handler {
	type fields = map[string]any
	pages := fields{
		"/version": fields{"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
		"/api":     fields{"versions": []string{"v1"}},
	}
	var groups []fields
	for path, kinds := range apiKinds {
		version := strings.SplitN(path, "/", 3)[2]
		if group, ok := strings.CutSuffix(version, "/v1"); ok {
			groups = append(groups, fields{"name": group, "versions": []fields{{"groupVersion": version, "version": "v1"}}})
		}
		var resources []fields
		for _, kind := range kinds {
			plural := strings.ToLower(kind) + "s"
			resources = append(resources, fields{"name": plural, "kind": kind, "namespaced": true})
			collection := path + "/namespaces/etcd/" + plural
			pages[collection] = fields{"apiVersion": version, "kind": kind + "List", "items": []any{}}
			for key, o := range installed {
				if name, ok := strings.CutPrefix(key, kind+"/"); ok {
					pages[collection+"/"+name] = o
				}
			}
		}
		pages[path] = fields{"groupVersion": version, "resources": resources}
	}
	pages["/apis"] = fields{"groups": groups}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		page, ok := pages[r.URL.Path]
		if !ok {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(page) // Helm reports a broken response.
	})
}

// existing returns a release with one object of the core API group.
func existing(kind, name string, labels map[string]string) release {
	metadata := map[string]any{"name": name, "labels": labels}
	return release{kind + "/" + name: {"apiVersion": "v1", "kind": kind, "metadata": metadata}}
}

// checkRejected checks that rendering fails with a message that contains each of the wanted texts.
func checkRejected(t *testing.T, installed release, values string, want ...string) {
	t.Helper()
	_, err := helm(t, installed, "--set="+values)
	if err == nil {
		t.Errorf("the chart accepts %s, want an error that mentions %q", values, want)
		return
	}
	_, message, _ := strings.Cut(err.Error(), "\n") // The first line repeats the values.
	for _, text := range want {
		if !strings.Contains(message, text) {
			t.Errorf("the error does not mention %q: %v", text, err)
		}
	}
}
