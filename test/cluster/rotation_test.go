package cluster

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/test/harness"
	"keelson/test/kubernetes"
)

// TestCARotation replaces the CA of a cluster under --peers while etcd's client writes to it.
func TestCARotation(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	r := newRotation(t)
	r.rotate(r.keepWriting(r.machines...))
}

// TestAutopilotKubernetesCARotation replaces the CA under a running kube-apiserver.
func TestAutopilotKubernetesCARotation(t *testing.T) {
	skipUnlessLong(t)
	apiServer, err := exec.LookPath("kube-apiserver")
	if err != nil {
		kubernetes.Unavailable(t, "kube-apiserver is not in PATH; it is in conda-forge's package kubernetes-server")
	}
	r := newRotation(t)
	servers := strings.Join(r.endpoints(r.machines), ",")
	plane, err := kubernetes.NewControlPlane(t.TempDir(), harness.FreeAddr(t), servers)
	r.must(err)
	// kube-apiserver reads its certificate for each connection, but its CAs only at startup, so it starts with both.
	dir := r.secretOf("root")
	server := harness.Start(t, harness.Command(t, apiServer, append(plane.APIServerFlags,
		"--etcd-cafile="+dir+"/ca.crt", "--etcd-certfile="+dir+"/tls.crt", "--etcd-keyfile="+dir+"/tls.key")...))
	const configMaps = "/api/v1/namespaces/default/configmaps"
	for _, path := range []string{"/readyz", "/api/v1/namespaces/default"} {
		r.await("the API server serves "+path, func() error {
			_, err := plane.Request(http.MethodGet, path, "")
			return err
		})
	}
	events, err := plane.Open(t.Context(), http.MethodGet, configMaps+"?watch=true", "")
	r.must(err)
	defer events.Close()
	decoder, created := json.NewDecoder(events), 0
	stop := r.repeat("no request to the API server fails", 20*time.Millisecond, func(context.Context) error {
		name := fmt.Sprint("map-", created)
		created++
		if _, err := plane.Request(http.MethodPost, configMaps, `{"metadata": {"name": "`+name+`"}}`); err != nil {
			return err
		}
		var event struct {
			Object struct{ Metadata struct{ Name string } }
		}
		if err := decoder.Decode(&event); err != nil || event.Object.Metadata.Name != name {
			return fmt.Errorf("the watch: got %+v and error %w, want %s", event, err, name)
		}
		_, err := plane.Request(http.MethodGet, configMaps+"/"+name, "")
		return err
	})
	took := r.rotate(stop)
	t.Logf("%d ConfigMaps were created, watched and read; the old CA's watches ended after %v", created, took)
	if took > 15*time.Second {
		t.Errorf("the old CA's watches ended after %v, want at most 15s", took)
	}
	if !server.Running() {
		t.Error("the API server has exited, want it to keep running")
	}
}

// A rotation is a fleet with certificates from the CA "old", which is to be replaced by the CA "new".
type rotation struct {
	*fleet
	versions int // the number of directories that mount has written
}

// newRotation creates the cluster. Its administrator trusts both CAs, and reads its certificate for each connection.
func newRotation(t *testing.T) *rotation {
	// With this timeout, a busy machine causes no election.
	r := &rotation{fleet: newFleet(t, 3, "--certs-dir=certs", "--election-timeout=10000")}
	for _, ca := range []string{"old", "new"} {
		r.mustUtl("certs", "--dir="+ca, "m1=127.0.0.1", "m2=127.0.0.1", "m3=127.0.0.1", "root", "stale")
	}
	r.mount(r.secretOf("root"), "old/root", "old", "new")
	r.mount(r.secretOf("stale"), "old/stale", "old", "new")
	r.ctlFlags = []string{"--certs-dir=" + r.secretOf("root")}
	r.tls = r.certificateOf("root")
	r.tls.Certificates = nil
	r.tls.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		dir, err := filepath.EvalSymlinks(filepath.Join(r.secretOf("root"), "..data"))
		if err != nil {
			return nil, err
		}
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"))
		return &pair, err
	}

	// The machines start with the wrong CA, so they must reload it while they wait for a cluster.
	r.mountMembers("old", "new")
	r.start(r.machines...)
	for _, m := range r.machines {
		m.log.Await(t, "unknown authority")
	}
	r.mountMembers("old", "old")
	r.awaitWaiting("etcdctl cluster init", r.machines...)
	r.mustCtl("cluster", "init")
	r.awaitHealthy()
	return r
}

func (r *rotation) secretOf(user string) string { return filepath.Join(r.dir, "certs", user) }

// mount fills a directory in the way that the kubelet updates a mounted Secret: the files are symbolic links through
// the link "..data", which is replaced atomically. The certificate comes from the given directory.
func (r *rotation) mount(dir, from string, cas ...string) {
	r.versions++
	version := fmt.Sprint("..", r.versions)
	r.must(os.MkdirAll(filepath.Join(dir, version), 0o700))
	files := map[string][]string{"tls.crt": {from}, "tls.key": {from}, "ca.crt": cas}
	for name, sources := range files {
		var content []byte
		for _, source := range sources {
			data, err := os.ReadFile(filepath.Join(r.dir, source, name))
			r.must(err)
			content = append(content, data...)
		}
		r.must(os.WriteFile(filepath.Join(dir, version, name), content, 0o600))
		err := os.Symlink(filepath.Join("..data", name), filepath.Join(dir, name))
		if !errors.Is(err, os.ErrExist) {
			r.must(err)
		}
	}
	r.must(os.Symlink(version, filepath.Join(dir, "..data_tmp")))
	r.must(os.Rename(filepath.Join(dir, "..data_tmp"), filepath.Join(dir, "..data")))
}

func (r *rotation) mountMembers(issuer string, cas ...string) {
	for _, m := range r.machines {
		r.mount(filepath.Join(m.home, "certs"), issuer+"/"+m.name, cas...)
	}
}

// awaitSides waits until both sides of every member pass a check.
func (r *rotation) awaitSides(what string, ok func(*keelsonv1.TLSSide) bool) {
	r.t.Helper()
	for _, m := range r.machines {
		cli := r.client(m)
		r.await(what, func() error {
			ctx, cancel := context.WithTimeout(r.t.Context(), oneTry)
			defer cancel()
			operations := keelsonv1.NewOperationsClient(cli.ActiveConnection())
			status, err := operations.TLSStatus(ctx, &keelsonv1.TLSStatusRequest{})
			if err == nil && (len(status.Sides) != 2 || !ok(status.Sides[0]) || !ok(status.Sides[1])) {
				return fmt.Errorf("the status of %s is %v", m.name, status)
			}
			return err
		})
		cli.Close()
	}
}

// openStaleWatches opens a watch over gRPC and one over JSON with a certificate that is never replaced. The channel
// receives a value whenever one of them ends.
func (r *rotation) openStaleWatches() <-chan struct{} {
	stale := r.certificateOf("stale")
	cli := r.connect(clientv3.Config{TLS: stale}, r.machines[0])
	stream, err := pb.NewWatchClient(cli.ActiveConnection()).Watch(r.t.Context())
	r.must(err)
	r.must(stream.Send(&pb.WatchRequest{
		RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}},
	}))
	_, err = stream.Recv()
	r.must(err)
	request, err := http.NewRequestWithContext(r.t.Context(), http.MethodPost,
		r.url(r.machines[1].at.clientAddr)+"/v3/watch", strings.NewReader(`{"create_request": {"key": "YQ=="}}`))
	r.must(err)
	response, err := (&http.Transport{TLSClientConfig: stale}).RoundTrip(request)
	r.must(err)
	r.t.Cleanup(func() { response.Body.Close() })

	ended := make(chan struct{}, 2)
	go func() {
		_, _ = stream.Recv() // Nobody writes the key, so this returns when the watch ends.
		ended <- struct{}{}
	}()
	go func() {
		_, _ = io.Copy(io.Discard, response.Body) // likewise
		ended <- struct{}{}
	}()
	return ended
}

// history returns, for each machine, values that change with an election or a restart.
func (r *rotation) history() (all []string) {
	for _, m := range r.machines {
		starts := strings.Count(m.log.String(), "serving client traffic securely")
		all = append(all, fmt.Sprintf("%s: term %d, %d starts", m.name, r.memberStatus(m).RaftTerm, starts))
	}
	return all
}

// rotate follows the procedure in docs/operate/tls.md, and then stops the load. It returns how long the old CA's
// watches outlived that CA.
func (r *rotation) rotate(stopLoad func()) time.Duration {
	before, ended := r.history(), r.openStaleWatches()

	r.mountMembers("old", "old", "new")
	r.awaitSides("both CAs are trusted", func(s *keelsonv1.TLSSide) bool { return len(s.TrustedCas) == 2 })

	r.mountMembers("new", "old", "new")
	r.mount(r.secretOf("root"), "new/root", "old", "new")
	r.awaitSides("no member uses the old CA", func(s *keelsonv1.TLSSide) bool {
		renewed := s.Certificates[0].IssuerFingerprint == s.TrustedCas[1].Certificate.Fingerprint
		return renewed && (s.Name == "client" || s.TrustedCas[0].Connections.Count == 0)
	})
	r.t.Logf("before the old CA is dropped:\n%s", r.mustCtl("tls", "status", "--cluster"))
	if len(ended) > 0 {
		r.t.Fatal("a watch has ended, want it to stay open while its CA is trusted")
	}

	r.mountMembers("new", "new")
	dropped := time.Now()
	for range cap(ended) {
		select {
		case <-ended:
		case <-time.After(fleetPatience):
			r.t.Fatal("a watch is still open, want it to end with its CA")
		}
	}
	took := time.Since(dropped)
	r.awaitSides("only the new CA is in use", func(s *keelsonv1.TLSSide) bool {
		return len(s.TrustedCas) == 1 && s.Untrusted.Count == 0 && len(s.Failures) == 0
	})
	stopLoad()
	r.put("after")
	if after := r.history(); !slices.Equal(after, before) {
		r.t.Errorf("after the rotation: got %q, want %q as before", after, before)
	}
	return took
}
