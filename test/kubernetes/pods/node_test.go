//go:build linux

package pods

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"

	"keelson/test/harness"
	"keelson/test/kubernetes"
)

const (
	nodeName = "node"
	// nodeIP is the address at which pods reach the name server and the S3 server.
	nodeIP = "10.88.0.1"
	cniDir = workDir + "/cni"
)

// nodeFiles are the configuration files, by their names in workDir.
var nodeFiles = map[string]string{
	// The subnet is so large that no address is used twice, which would let one case reach another's pod.
	"net.d/pods.conflist": `{"cniVersion": "0.4.0", "name": "pods", "plugins": [{
		"type": "bridge", "bridge": "cni0", "isGateway": true,
		"ipam": {"type": "host-local", "subnet": "10.88.0.0/16", "routes": [{"dst": "0.0.0.0/0"}]}}]}`,

	"containerd.toml": `
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = {bin_dir = "` + cniDir + `", conf_dir = "` + workDir + `/net.d"}
`,

	// syncFrequency is how soon a changed ConfigMap or Secret reaches a pod. The default is a minute.
	"kubelet.yaml": `
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
syncFrequency: 2s
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 1Mi}
volumePluginDir: ` + workDir + `/flex
resolvConf: ""
clusterDNS: [` + nodeIP + `]
clusterDomain: cluster.local
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
`,
}

// A node is the one-node Kubernetes that all cases share. It runs until the sandbox ends.
type node struct {
	*kubernetes.ControlPlane
	processes []*harness.Process
	pods      *mirror[pod]
	claims    *mirror[claim]
	names     *nameServer
}

var sharedNode = sync.OnceValues(func() (*node, error) {
	n := &node{}
	for _, step := range []func() error{n.configure, n.startPrograms, n.startServices, n.admitAllPods, n.awaitReady} {
		if err := step(); err != nil {
			return nil, fmt.Errorf("starting Kubernetes: %w\n%s", err, n.logs(15))
		}
	}
	return n, nil
})

// run runs a program to its end and returns its standard output.
func run(stdin io.Reader, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Stdin, cmd.Stderr = stdin, &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %q: %w\n%s%s", program, args, err, out, &stderr)
	}
	return string(out), err
}

func (n *node) configure() error {
	for name, content := range nodeFiles {
		if err := writeFile(workDir+"/"+name, content); err != nil {
			return err
		}
	}
	// A bridge without an address of its own takes one from a pod, and changes it when that pod is deleted.
	_, err := run(strings.NewReader(`link set lo up
		link add cni0 address 02:00:00:00:00:01 type bridge
		address add `+nodeIP+`/16 dev cni0
		link set cni0 up
		route add default dev cni0
	`), "ip", "-batch", "-")
	if err != nil {
		return err
	}
	n.ControlPlane, err = kubernetes.NewControlPlane(workDir, "127.0.0.1:6443", "http://127.0.0.1:2379")
	return err
}

func (n *node) start(program string, args ...string) error {
	p, err := harness.Spawn(exec.Command(program, args...), (*exec.Cmd).Start)
	if err == nil {
		n.processes = append(n.processes, p)
	}
	return err
}

// await waits until check succeeds, but gives up at once if one of the node's programs has exited.
func (n *node) await(check func() error) error {
	var exited error
	err := kubernetes.Poll(kubernetes.Patience, func() error {
		exited = n.checkRunning()
		if exited != nil {
			return nil
		}
		return check()
	})
	return errors.Join(exited, err)
}

func (n *node) checkRunning() error {
	for _, p := range n.processes {
		if !p.Running() {
			return fmt.Errorf("%s has exited: %v", p.Cmd.Args[0], p.Cmd.ProcessState)
		}
	}
	return nil
}

func (n *node) logs(lines int) string {
	var text strings.Builder
	for _, p := range n.processes {
		fmt.Fprintf(&text, "last lines of the output of %s:\n%s", p.Cmd.Args[0], p.Log.Tail(lines))
	}
	return text.String()
}

func (n *node) startPrograms() error {
	err := errors.Join(
		n.start("containerd", "--config", workDir+"/containerd.toml"),
		n.start("etcd", "--data-dir", workDir+"/store"),
		n.start("kube-apiserver", append(n.APIServerFlags,
			"--disable-admission-plugins=ServiceAccount", "--kubelet-preferred-address-types=InternalIP")...))
	if err != nil {
		return err
	}
	err = n.await(func() error {
		_, err := run(nil, "ctr", "version")
		return err
	})
	if err != nil {
		return err
	}
	if _, err := run(nil, "ctr", "--namespace=k8s.io", "images", "import", imageArchive); err != nil {
		return err
	}
	if err := loadImage("localhost/pause:1", binDir+"/pause", "pause"); err != nil {
		return err
	}
	err = n.await(func() error {
		_, err := n.Request(http.MethodGet, "/readyz", "")
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(
		n.start("kube-controller-manager", append(n.ControllerFlags(), "--flex-volume-plugin-dir="+workDir+"/flex",
			"--controllers=statefulset,persistentvolume-binder,endpointslice,garbagecollector,pvc-protection,disruption")...),
		n.start("kube-scheduler", n.ControllerFlags()...),
		n.start("kubelet", "--config", workDir+"/kubelet.yaml", "--kubeconfig", n.Kubeconfig,
			"--hostname-override", nodeName, "--node-ip", nodeIP))
}

// startServices starts the parts of a Kubernetes cluster that the test binary provides itself.
func (n *node) startServices() error {
	n.pods = newMirror(n, "/api/v1/pods", keepLogs)
	n.claims = newMirror(n, "/api/v1/persistentvolumeclaims", n.provision)
	var err error
	n.names, err = startNameServer(n)
	return err
}

// awaitReady waits until the node is ready, and then lets pods onto it. The controller that usually does so is off,
// because it would evict all pods if a busy machine delayed the kubelet.
func (n *node) awaitReady() error {
	return n.await(func() error {
		text, err := n.Request(http.MethodPatch, "/api/v1/nodes/"+nodeName, `{"spec": {"taints": null}}`)
		if err == nil && !bytes.Contains(text, []byte(`"KubeletReady"`)) {
			err = fmt.Errorf("the node is not ready: %s", text)
		}
		return err
	})
}

// admitAllPods installs a webhook that removes the affinity and the resource requests from every pod. Manifests can
// then be tested as they are, although all of their pods share one small node.
func (n *node) admitAllPods() error {
	server := httptest.NewTLSServer(http.HandlerFunc(admit))
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	_, err := n.Request(http.MethodPost, "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
		fmt.Sprintf(`{"metadata": {"name": "one-node"}, "webhooks": [{
			"name": "one-node.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
			"clientConfig": {"url": %q, "caBundle": %q},
			"rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]}]}`,
			server.URL, base64.StdEncoding.EncodeToString(ca)))
	if err != nil {
		return err
	}
	return n.await(func() error {
		text, err := n.Request(http.MethodPost, "/api/v1/namespaces/default/pods?dryRun=All", `{"metadata": {"name": "p"},
			"spec": {"containers": [{"name": "c", "image": "i", "resources": {"requests": {"memory": "123Gi"}}}]}}`)
		if err == nil && bytes.Contains(text, []byte("123Gi")) {
			err = errors.New("the webhook is not in effect")
		}
		return err
	})
}

func admit(w http.ResponseWriter, r *http.Request) {
	var review struct {
		Request struct {
			UID    string
			Object pod
		}
	}
	if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	patch := `[{"op": "add", "path": "/spec/affinity", "value": {}}`
	for i := range review.Request.Object.Spec.Containers {
		patch += fmt.Sprintf(`, {"op": "add", "path": "/spec/containers/%d/resources", "value": {}}`, i)
	}
	fmt.Fprintf(w, `{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
		"response": {"uid": %q, "allowed": true, "patchType": "JSONPatch", "patch": %q}}`,
		review.Request.UID, base64.StdEncoding.EncodeToString([]byte(patch+"]")))
}

// loadImage gives the node an image whose only file is a statically linked program, installed as the given command.
func loadImage(image, program, command string) error {
	content, err := os.ReadFile(program)
	if err != nil {
		return err
	}
	layer, err := tarOf(map[string][]byte{"bin/" + command: content})
	if err != nil {
		return err
	}
	archive, err := tarOf(map[string][]byte{
		"layer.tar": layer,
		"config.json": fmt.Appendf(nil, `{"architecture": %q, "os": "linux",
			"config": {"Env": ["PATH=/bin"], "Entrypoint": [%q]},
			"rootfs": {"type": "layers", "diff_ids": ["sha256:%x"]}}`, runtime.GOARCH, command, sha256.Sum256(layer)),
		"manifest.json": fmt.Appendf(nil, `[{"Config": "config.json", "RepoTags": [%q], "Layers": ["layer.tar"]}]`, image),
	})
	if err != nil {
		return err
	}
	_, err = run(bytes.NewReader(archive), "ctr", "--namespace=k8s.io", "images", "import", "-")
	return err
}

func tarOf(files map[string][]byte) ([]byte, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for name, content := range files {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}); err != nil {
			return nil, err
		}
		if _, err := w.Write(content); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return archive.Bytes(), err
}
