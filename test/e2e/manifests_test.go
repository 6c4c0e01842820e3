package e2e

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"sigs.k8s.io/yaml"

	"keelson/test/harness"
)

// commandIn returns the container's command from the manifest's object of the given kind.
func commandIn(t *testing.T, file, kind string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, "packaging", "kubernetes", file))
	if err != nil {
		t.Fatal(err)
	}
	type podSpec struct {
		Containers []struct{ Command []string }
	}
	for part := range strings.SplitSeq(string(text), "\n---\n") {
		var o struct {
			Kind string
			Spec struct {
				podSpec
				Containers []struct{ Command []string }
				Template   struct{ Spec podSpec }
			}
		}
		if err := yaml.Unmarshal([]byte(part), &o); err != nil {
			t.Fatal(err)
		}
		if o.Kind == kind {
			if all := append(o.Spec.Containers, o.Spec.Template.Spec.Containers...); len(all) == 1 {
				return all[0].Command
			}
		}
	}
	t.Fatalf("%s has no %s with one container", file, kind)
	return nil
}

// startCommand runs the command of a manifest. The trailing arguments are pairs of old and new strings, which
// replace things such as addresses and directories.
func startCommand(t *testing.T, command []string, replace ...string) *harness.Process {
	t.Helper()
	replacer := strings.NewReplacer(replace...)
	args := make([]string, len(command)-1)
	for i, a := range command[1:] {
		args[i] = replacer.Replace(a)
	}
	cmd := exec.Command(etcdBinary(), args...)
	cmd.Env = append(
		harness.Environ(),
		"ETCD_PORT_2379_TCP=tcp://10.0.0.1:2379",
	) // Kubernetes sets such variables for services
	return harness.Start(t, cmd)
}

// healthy checks the HTTP endpoints that the manifests' probes use.
func healthy(t *testing.T, addr string) {
	t.Helper()
	for _, path := range []string{"/livez", "/readyz"} {
		resp, err := http.Get("http://" + addr + path)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Errorf("GET %s: got %s, want 200", path, resp.Status)
		}
	}
}

func putThrough(t *testing.T, endpoint string, security *tls.Config) {
	t.Helper()
	cli, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: security, DialTimeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	if _, err := cli.Put(t.Context(), "k", "v"); err != nil {
		t.Fatal(err)
	}
}

// TestStaticPodStarts runs the command of the static pod.
func TestStaticPodStarts(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	a := newAuthority(t, "etcd-ca")
	server, peer := a.issue("server"), a.issue("peer")
	client, peers, probes := freeAddr(t), freeAddr(t), freeAddr(t)
	p := startCommand(t, commandIn(t, "static-pod.yaml", "Pod"),
		"192.0.2.10:2379", client, "127.0.0.1:2379", client, "192.0.2.10:2380", peers, "127.0.0.1:2381", probes,
		"/var/lib/etcd", filepath.Join(t.TempDir(), "data"), "/etc/kubernetes/pki/etcd/ca.crt", a.caFile,
		"/etc/kubernetes/pki/etcd/server.crt", server.certFile, "/etc/kubernetes/pki/etcd/server.key", server.keyFile,
		"/etc/kubernetes/pki/etcd/peer.crt", peer.certFile, "/etc/kubernetes/pki/etcd/peer.key", peer.keyFile)
	if _, ok := p.Log.Await(t, readyLine); !ok {
		t.Fatalf("the pod's command ended:\n%s", p.Log.Tail(20))
	}
	healthy(t, probes)
	putThrough(t, "https://"+client, a.client(a.issue("kube-apiserver-etcd-client")))
}

// TestStatefulSetStarts runs the commands of three pods, with addresses in place of their names.
func TestStatefulSetStarts(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	command := commandIn(t, "statefulset.yaml", "StatefulSet")
	client, peers, probes, pods := [3]string{}, [3]string{}, [3]string{}, [3]*harness.Process{}
	var urls []string
	for i := range pods {
		client[i], peers[i], probes[i] = freeAddr(t), freeAddr(t), freeAddr(t)
		urls = append(urls, "http://"+peers[i])
	}
	// These stand in for the two entries of the ConfigMap.
	list := filepath.Join(t.TempDir(), "peers")
	if err := os.WriteFile(list, []byte(strings.Join(urls, ",")), 0o600); err != nil {
		t.Fatal(err)
	}
	command = append(command, "--bootstrap-until=always")
	const host = "$(POD_NAME).etcd-headless.etcd.svc.cluster.local"
	for i := range pods {
		pod := fmt.Sprintf("etcd-%d", i)
		pods[i] = startCommand(t, command,
			host+":2379", client[i], host+":2380", peers[i], "$(POD_NAME)", pod,
			"0.0.0.0:2379", client[i], "0.0.0.0:2380", peers[i], "0.0.0.0:2381", probes[i],
			"/var/lib/etcd/data", filepath.Join(t.TempDir(), pod), "/etc/etcd/cluster/peers", list)
	}
	for i, p := range pods {
		if _, ok := p.Log.Await(t, readyLine); !ok {
			t.Fatalf("etcd-%d exited before it was ready:\n%s", i, p.Log.Tail(20))
		}
		eventually(t, fmt.Sprintf("etcd-%d passes its readiness probe", i), func() bool {
			resp, err := http.Get("http://" + probes[i] + "/readyz")
			if err != nil {
				return false
			}
			resp.Body.Close()
			return resp.StatusCode == http.StatusOK
		})
		healthy(t, probes[i])
		putThrough(t, "http://"+client[i], nil)
	}
}
