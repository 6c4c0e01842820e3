package kubernetes

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	_ "keelson/internal/app" // makes the test cache depend on the programs' source
	"keelson/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// cluster is a Kubernetes control plane on one member.
type cluster struct {
	*ControlPlane
	t         *testing.T
	member    *harness.Member
	backupURL string
}

func program(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Unavailable(t, name+" is not in PATH; it is in conda-forge's package kubernetes-server")
	}
	return path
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
	c := &cluster{t: t, backupURL: "file://" + filepath.ToSlash(t.TempDir())}
	c.member = harness.NewMember(t, "m1", "--backup-url", c.backupURL, "--backup-log-interval=1s")
	c.member.Start()

	var err error
	c.ControlPlane, err = NewControlPlane(t.TempDir(), harness.FreeAddr(t), c.member.ClientURL())
	must(t, err)
	harness.Start(t, harness.Command(t, apiServer, c.APIServerFlags...))
	c.eventually("the API server is ready", func() bool { return c.exists("/readyz") })
	return c
}

func (c *cluster) startControllers() {
	harness.Start(c.t, harness.Command(c.t, program(c.t, "kube-controller-manager"), c.ControllerFlags()...))
}

func (c *cluster) eventually(what string, ok func() bool) {
	c.t.Helper()
	must(c.t, Poll(Patience, func() error {
		if !ok() {
			return errors.New("timed out waiting until " + what)
		}
		return nil
	}))
}

func (c *cluster) do(method, path, body string) {
	c.t.Helper()
	_, err := c.Request(method, path, body)
	must(c.t, err)
}

func (c *cluster) exists(path string) bool {
	_, err := c.Request(http.MethodGet, path, "")
	return err == nil
}

// list returns the UID of each object by its name, or nil if the request fails.
func (c *cluster) list(path string) map[string]string {
	text, err := c.Request(http.MethodGet, path, "")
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
