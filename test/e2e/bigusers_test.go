package e2e

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"keelson/test/harness"
)

// These tests start members with the exact settings that major etcd deployments use. Only addresses
// and paths are changed.

// site holds the addresses, certificates and directory of a member.
type site struct {
	t              *testing.T
	dir            string
	client, local  string // host:port for remote clients and for local clients
	peer, metrics  string
	server, member pair // certificates for clients and for members
	ca             *authority
}

func newSite(t *testing.T) *site {
	t.Helper()
	ca := newAuthority(t, "etcd-ca")
	return &site{
		t: t, dir: t.TempDir(), client: freeAddr(t), local: freeAddr(t), peer: freeAddr(t), metrics: freeAddr(t),
		ca: ca, server: ca.issue("server"), member: ca.issue("peer"),
	}
}

// fill replaces the variables in a text with the site's addresses and files.
func (s *site) fill(text string) string {
	return strings.NewReplacer(
		"$DIR", s.dir, "$CLIENT", s.client, "$LOCAL", s.local, "$PEER", s.peer, "$METRICS", s.metrics,
		"$CA", s.ca.caFile, "$SERVERCERT", s.server.certFile, "$SERVERKEY", s.server.keyFile,
		"$MEMBERCERT", s.member.certFile, "$MEMBERKEY", s.member.keyFile,
	).Replace(text)
}

// start starts the server with flags and environment variables, and waits until it serves. It is
// killed at the end of the test.
func (s *site) start(flags, variables string) *harness.Process {
	s.t.Helper()
	cmd := exec.Command(etcdBinary(), strings.Fields(s.fill(flags))...)
	cmd.Dir = s.dir
	cmd.Env = append(harness.Environ(), strings.Fields(s.fill(variables))...)
	p := harness.Start(s.t, cmd)
	if _, ok := p.Log.Await(s.t, readyLine); !ok {
		s.t.Fatalf("the member exited with %v before it was ready:\n%s", p.Cmd.ProcessState, p.Log.Tail(20))
	}
	return p
}

// etcdctl runs the tool with one endpoint and the site's certificates.
func (s *site) etcdctl(addr string, args ...string) string {
	s.t.Helper()
	out, err := s.tryEtcdctl(addr, args...)
	if err != nil {
		s.t.Fatalf("etcdctl %q at %s: %v\n%s", args, addr, err, out)
	}
	return out
}

func (s *site) tryEtcdctl(addr string, args ...string) (string, error) {
	all := append([]string{"--endpoints=" + addr}, args...)
	if strings.HasPrefix(addr, "https://") {
		all = append([]string{"--cacert=" + s.ca.caFile, "--cert=" + s.server.certFile, "--key=" + s.server.keyFile}, all...)
	}
	cmd := exec.CommandContext(testContext(s.t), filepath.Join(harness.BinDir(), "etcdctl"), all...)
	cmd.Env = harness.Environ()
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// probe fetches a page without certificates.
func (s *site) probe(url string) {
	s.t.Helper()
	r, err := http.Get(s.fill(url))
	if err != nil {
		s.t.Fatal(err)
	}
	r.Body.Close()
	if r.StatusCode != http.StatusOK {
		s.t.Errorf("GET %s: got %s, want 200", url, r.Status)
	}
}

const kubeadmFlags = `--name=node-1 --feature-gates=InitialCorruptCheck=true
	--listen-client-urls=https://$LOCAL,https://$CLIENT --advertise-client-urls=https://$CLIENT
	--listen-peer-urls=https://$PEER --initial-advertise-peer-urls=https://$PEER --data-dir=$DIR/data
	--cert-file=$SERVERCERT --key-file=$SERVERKEY --trusted-ca-file=$CA --client-cert-auth=true
	--peer-cert-file=$MEMBERCERT --peer-key-file=$MEMBERKEY --peer-trusted-ca-file=$CA --peer-client-cert-auth=true
	--snapshot-count=10000 --listen-metrics-urls=http://$METRICS --watch-progress-notify-interval=5s`

// TestKubeadm starts the first node, restarts it, and joins a second node, as kubeadm does.
func TestKubeadm(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	harness.Program(t, "etcdctl")
	first := newSite(t)
	flags := kubeadmFlags + " --initial-cluster=node-1=https://$PEER"
	p := first.start(flags, "")
	for _, probe := range []string{
		"/livez", "/readyz", "/health?serializable=true", "/health?serializable=false",
		"/health?exclude=NOSPACE&serializable=true", "/metrics",
	} {
		first.probe("http://$METRICS" + probe)
	}
	first.etcdctl("https://"+first.client, "put", "k", "v")
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-p.Exited
	first.start(flags, "") // with existing data, the initial check from kubeadm's feature gate runs
	if got := first.etcdctl("https://"+first.local, "get", "k", "--print-value-only"); got != "v\n" {
		t.Errorf("etcdctl get after the restart printed %q, want v", got)
	}
	// Follow kubeadm join: add a learner, start it with the cluster that MemberAdd returned, and promote it.
	second := newSite(t)
	second.ca, second.server, second.member = first.ca, first.ca.issue("server-2"), first.ca.issue("peer-2")
	second.etcdctl("https://"+first.client, "member", "add", "node-2", "--learner", "--peer-urls=https://"+second.peer)
	second.start(strings.Replace(kubeadmFlags, "node-1", "node-2", 1)+
		" --initial-cluster=node-1=https://"+first.peer+",node-2=https://$PEER --initial-cluster-state=existing", "")
	id, _, _ := strings.Cut(lineWith(second.etcdctl("https://"+first.client, "member", "list"), ", node-2,"), ",")
	eventually(t, "the learner is promoted", func() bool {
		_, err := first.tryEtcdctl("https://"+first.client, "member", "promote", id)
		return err == nil
	})
	// The second node still behaves as a learner until it has applied its promotion.
	eventually(t, "the second node serves", func() bool {
		got, err := second.tryEtcdctl("https://"+second.client, "get", "k", "--print-value-only")
		return err == nil && got == "v\n"
	})
}

func lineWith(text, part string) string {
	for line := range strings.Lines(text) {
		if strings.Contains(line, part) {
			return line
		}
	}
	return ""
}

// TestBitnami passes all settings as environment variables, as the Bitnami chart does. The environment
// also has the chart's own variables and the ones that Kubernetes sets for services.
func TestBitnami(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	harness.Program(t, "etcdctl")
	s := newSite(t)
	_, clientPort, _ := net.SplitHostPort(s.client)
	_, peerPort, _ := net.SplitHostPort(s.peer)
	const base = ` ETCD_NAME=etcd-0 ETCD_DATA_DIR=$DIR/data ETCD_LOG_LEVEL=info
		ETCD_AUTO_COMPACTION_MODE=periodic ETCD_AUTO_COMPACTION_RETENTION=10m
		ETCD_INITIAL_CLUSTER_TOKEN=etcd-cluster-k8s ETCD_INITIAL_CLUSTER_STATE=new ETCD_AUTO_TLS=false ` +
		`ETCD_PEER_AUTO_TLS=false
		ETCD_ON_K8S=yes ETCD_START_FROM_SNAPSHOT=no ETCD_DISASTER_RECOVERY=no ETCD_CLUSTER_DOMAIN=etcd-headless.default.svc
		ETCD_INIT_SNAPSHOT_FILENAME= ALLOW_NONE_AUTHENTICATION=yes MY_POD_NAME=etcd-0
		ETCD_PORT=tcp://10.96.0.7:2379 ETCD_PORT_2379_TCP=tcp://10.96.0.7:2379 ETCD_SERVICE_HOST=10.96.0.7 ETCD_SERVICE_PORT=2379 `
	p := s.start(
		"",
		base+fmt.Sprintf(`ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:%[1]s ETCD_ADVERTISE_CLIENT_URLS=http://localhost:%[1]s
		ETCD_LISTEN_PEER_URLS=http://0.0.0.0:%[2]s ETCD_INITIAL_ADVERTISE_PEER_URLS=http://localhost:%[2]s
		ETCD_INITIAL_CLUSTER=etcd-0=http://localhost:%[2]s`, clientPort, peerPort),
	)
	for _, name := range []string{
		"ETCD_ON_K8S=yes", "ETCD_PORT_2379_TCP=tcp://10.96.0.7:2379", "ETCD_DISASTER_RECOVERY=no",
	} {
		if !strings.Contains(p.Log.String(), `"msg":"unrecognized environment variable","environment-variable":"`+name+`"`) {
			t.Errorf("the log has no warning that %s has no effect", name)
		}
	}
	if got := s.etcdctl("http://"+s.client, "put", "k", "v"); got != "OK\n" {
		t.Errorf("etcdctl put printed %q, want OK", got)
	}

	secure := newSite(t)
	secure.start("", base+`ETCD_LISTEN_CLIENT_URLS=https://$CLIENT ETCD_ADVERTISE_CLIENT_URLS=https://$CLIENT
		ETCD_LISTEN_PEER_URLS=https://$PEER ETCD_INITIAL_ADVERTISE_PEER_URLS=https://$PEER `+
		`ETCD_INITIAL_CLUSTER=etcd-0=https://$PEER
		ETCD_CERT_FILE=$SERVERCERT ETCD_KEY_FILE=$SERVERKEY ETCD_CLIENT_CERT_AUTH=true ETCD_TRUSTED_CA_FILE=$CA
		ETCD_PEER_CERT_FILE=$MEMBERCERT ETCD_PEER_KEY_FILE=$MEMBERKEY ETCD_PEER_CLIENT_CERT_AUTH=true ETCD_PEER_TRUSTED_CA_FILE=$CA`)
	if got := secure.etcdctl("https://"+secure.client, "endpoint", "health"); !strings.Contains(got, "is healthy") {
		t.Errorf("endpoint health printed %q, want \"is healthy\"", got)
	}
}

// TestKubespray uses the variables from Kubespray's environment file, and checks that the member reports
// readiness to systemd's socket exactly once.
func TestKubespray(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	harness.Program(t, "etcdctl")
	s := newSite(t)
	dir, err := os.MkdirTemp("", "keelson") // a socket's path must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := must(net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "n"), Net: "unixgram"}))(t)
	t.Cleanup(func() { socket.Close() })
	p := s.start(
		"",
		`ETCD_DATA_DIR=$DIR/data ETCD_ADVERTISE_CLIENT_URLS=https://$CLIENT ETCD_INITIAL_ADVERTISE_PEER_URLS=https://$PEER
		ETCD_INITIAL_CLUSTER_STATE=new ETCD_METRICS=basic ETCD_LISTEN_CLIENT_URLS=https://$CLIENT,https://$LOCAL
		ETCD_LISTEN_METRICS_URLS=http://$METRICS ETCD_ELECTION_TIMEOUT=5000 ETCD_HEARTBEAT_INTERVAL=250
		ETCD_INITIAL_CLUSTER_TOKEN=k8s_etcd ETCD_LISTEN_PEER_URLS=https://$PEER ETCD_NAME=etcd1 ETCD_PROXY=off
		ETCD_INITIAL_CLUSTER=etcd1=https://$PEER ETCD_AUTO_COMPACTION_RETENTION=8 ETCD_SNAPSHOT_COUNT=100000
		ETCD_QUOTA_BACKEND_BYTES=2147483648 ETCD_MAX_REQUEST_BYTES=1572864 ETCD_LOG_LEVEL=info `+
			`ETCD_LOG_PACKAGE_LEVELS=raft=DEBUG
		ETCD_MAX_SNAPSHOTS=5 ETCD_MAX_WALS=5 ETCD_ENABLE_V2=true
		ETCD_TRUSTED_CA_FILE=$CA ETCD_CERT_FILE=$SERVERCERT ETCD_KEY_FILE=$SERVERKEY ETCD_CLIENT_CERT_AUTH=True
		ETCD_PEER_TRUSTED_CA_FILE=$CA ETCD_PEER_CERT_FILE=$MEMBERCERT ETCD_PEER_KEY_FILE=$MEMBERKEY `+
			`ETCD_PEER_CLIENT_CERT_AUTH=True
		ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 NOTIFY_SOCKET=`+socket.LocalAddr().String(),
	)
	for _, text := range []string{`--proxy has no effect`, `--enable-v2 has no effect`,
		`"unrecognized environment variable","environment-variable":"ETCD_LOG_PACKAGE_LEVELS=raft=DEBUG"`} {
		if !strings.Contains(p.Log.String(), text) {
			t.Errorf("the log does not have %s", text)
		}
	}
	if err := socket.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	message := make([]byte, 100)
	if n, err := socket.Read(message); err != nil || string(message[:n]) != "READY=1" {
		t.Errorf("systemd received %q, %v; want READY=1", message[:n], err)
	}
	s.probe("http://$METRICS/metrics")
	if got := s.etcdctl("https://"+s.client, "put", "k", "v"); got != "OK\n" {
		t.Errorf("etcdctl put printed %q, want OK", got)
	}
}

const k3sFile = `advertise-client-urls: https://$CLIENT
client-transport-security:
  cert-file: $SERVERCERT
  client-cert-auth: true
  key-file: $SERVERKEY
  trusted-ca-file: $CA
data-dir: $DIR/db/etcd
election-timeout: 5000
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
heartbeat-interval: 500
initial-advertise-peer-urls: https://$PEER
initial-cluster: server-1a2b3c4d=https://$PEER
initial-cluster-state: new
listen-client-http-urls: https://127.0.0.1:$HTTPPORT
listen-client-urls: https://$LOCAL,https://$CLIENT
listen-metrics-urls: http://$METRICS
listen-peer-urls: https://$PEER
log-outputs:
- stderr
logger: zap
name: server-1a2b3c4d
peer-transport-security:
  cert-file: $MEMBERCERT
  client-cert-auth: true
  key-file: $MEMBERKEY
  trusted-ca-file: $CA
snapshot-count: 10000
socket-options:
  reuse-address: true
  reuse-port: true
watch-progress-notify-interval: 5000000000
`

// TestK3s starts a member with k3s's configuration file, and again with force-new-cluster added, as k3s
// does for --cluster-reset.
func TestK3s(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	harness.Program(t, "etcdctl")
	s := newSite(t)
	_, port, _ := net.SplitHostPort(freeAddr(t))
	write := func(text string) {
		t.Helper()
		text = s.fill(strings.ReplaceAll(text, "$HTTPPORT", port))
		if err := os.WriteFile(filepath.Join(s.dir, "config"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(k3sFile)
	p := s.start("--config-file=$DIR/config", "ETCD_UNSUPPORTED_ARCH= ETCD_NAME=ignored")
	if got := s.etcdctl("https://"+s.client, "put", "k", "v"); got != "OK\n" {
		t.Errorf("etcdctl put printed %q, want OK", got)
	}
	web := http.Client{Transport: &http.Transport{TLSClientConfig: s.ca.client(s.server)}}
	defer web.CloseIdleConnections()
	r, err := web.Get("https://127.0.0.1:" + port + "/health")
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	if r.StatusCode != http.StatusOK {
		t.Errorf("health on the HTTP port: %s", r.Status)
	}
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-p.Exited
	write(k3sFile + "force-new-cluster: true\n")
	p = s.start("--config-file=$DIR/config", "")
	if !strings.Contains(p.Log.String(), `"msg":"forcing restart member"`) {
		t.Errorf("the log does not mention the forced new cluster")
	}
	if got := s.etcdctl("https://"+s.local, "get", "k", "--print-value-only"); got != "v\n" {
		t.Errorf("etcdctl get after the reset printed %q, want v", got)
	}
	if got := s.etcdctl(
		"https://"+s.local,
		"member",
		"list",
	); !strings.Contains(
		got,
		"started, server-1a2b3c4d, https://"+s.peer,
	) {
		t.Errorf("member list after the reset printed %q, want server-1a2b3c4d started at %s", got, s.peer)
	}
}
