package kubernetes

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	_ "keelson/internal/app" // makes the test cache depend on the programs' source
	"keelson/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

const (
	token = "test-token"
	// patience limits each wait. It should expire only if something hangs.
	patience = 3 * time.Minute
)

// cluster is a Kubernetes control plane on one member.
type cluster struct {
	t         *testing.T
	member    *harness.Member
	dir       string
	backupURL string
	url       string
	client    *http.Client
}

func program(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err == nil {
		return path
	}
	how := name + " is not in PATH; it is in conda-forge's package kubernetes-server"
	if os.Getenv("KEELSON_REQUIRE_KUBERNETES") == "1" {
		t.Fatal(how)
	}
	t.Skip(how)
	return ""
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startCluster starts a member with backups, and an API server.
func startCluster(t *testing.T) *cluster {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	apiServer := program(t, "kube-apiserver")
	program(t, "kube-controller-manager")
	c := &cluster{t: t, dir: t.TempDir(), backupURL: "file://" + filepath.ToSlash(t.TempDir())}
	c.member = harness.NewMember(t, "m1", "--backup-url", c.backupURL, "--backup-log-interval=1s")
	c.member.Start()

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	der, err := x509.MarshalECPrivateKey(key)
	must(t, err)
	keyFile := c.file("key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})))
	address := harness.FreeAddr(t)
	host, port, err := net.SplitHostPort(address)
	must(t, err)
	harness.Start(t, harness.Command(t, apiServer,
		"--etcd-servers", c.member.ClientURL(), "--cert-dir", c.dir,
		"--bind-address", host, "--secure-port", port, "--permit-address-sharing",
		"--advertise-address=192.0.2.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24",
		"--token-auth-file", c.file("tokens", token+",admin,admin,system:masters\n"),
		"--service-account-issuer=https://example.com",
		"--service-account-key-file", keyFile, "--service-account-signing-key-file", keyFile))
	c.url = "https://" + address
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	c.client = &http.Client{Transport: transport, Timeout: patience}
	c.eventually("the API server is ready", func() bool { return c.exists("/readyz") })
	return c
}

func (c *cluster) startControllers() {
	config := c.file("kubeconfig", fmt.Sprintf(`{"apiVersion": "v1", "kind": "Config", "current-context": "c",
		"clusters": [{"name": "c", "cluster": {"server": %q, "insecure-skip-tls-verify": true}}],
		"users": [{"name": "u", "user": {"token": %q}}],
		"contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]}`, c.url, token))
	harness.Start(c.t, harness.Command(c.t, program(c.t, "kube-controller-manager"), "--kubeconfig", config,
		"--leader-elect=false", "--secure-port=0", "--kube-api-qps=200", "--kube-api-burst=200"))
}

func (c *cluster) file(name, content string) string {
	path := filepath.Join(c.dir, name)
	must(c.t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func (c *cluster) eventually(what string, ok func() bool) {
	c.t.Helper()
	poll := time.NewTicker(200 * time.Millisecond)
	defer poll.Stop()
	deadline := time.After(patience)
	for !ok() {
		select {
		case <-poll.C:
		case <-deadline:
			c.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// request returns the body of a successful response.
func (c *cluster) request(method, path, body string) ([]byte, error) {
	r, err := http.NewRequestWithContext(c.t.Context(), method, c.url+path, strings.NewReader(body))
	must(c.t, err)
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Content-Type", "application/json")
	response, err := c.client.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s", method, path, text)
	}
	return text, err
}

func (c *cluster) do(method, path, body string) {
	c.t.Helper()
	_, err := c.request(method, path, body)
	must(c.t, err)
}

func (c *cluster) exists(path string) bool {
	_, err := c.request(http.MethodGet, path, "")
	return err == nil
}

// list returns the UID of each object by its name, or nil if the request fails.
func (c *cluster) list(path string) map[string]string {
	text, err := c.request(http.MethodGet, path, "")
	if err != nil {
		return nil
	}
	var list struct {
		Items []struct{ Metadata struct{ Name, UID string } }
	}
	must(c.t, json.Unmarshal(text, &list))
	uids := map[string]string{}
	for _, item := range list.Items {
		uids[item.Metadata.Name] = item.Metadata.UID
	}
	return uids
}

func (c *cluster) etcdctl(args ...string) string {
	c.t.Helper()
	return harness.Run(c.t, "etcdctl", append(args, "--endpoints", c.member.ClientURL(), "--command-timeout=1m")...)
}

func (c *cluster) revision() string {
	var r struct {
		Header struct{ Revision json.Number }
	}
	must(c.t, json.Unmarshal([]byte(c.etcdctl("get", "none", "-w", "json")), &r))
	return r.Header.Revision.String()
}
