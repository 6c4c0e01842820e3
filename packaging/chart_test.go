package packaging

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/config/authfile"
)

// These tests check what the chart renders. test/kubernetes/pods checks what it does on real pods.

const (
	statefulSet = "StatefulSet/etcd"
	configMap   = "ConfigMap/etcd-cluster"
	noAuth      = "--set=auth.rbac.create=false"
	everything  = "--values=testdata/everything.yaml"
)

func TestChartVersion(t *testing.T) {
	text := read(t, chart+"/Chart.yaml")
	for _, want := range []string{
		"\nversion: " + config.KeelsonVersion + "\n",
		"\nappVersion: " + config.Version + "-" + config.KeelsonVersion + "\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("Chart.yaml lacks the line %q", strings.TrimSpace(want))
		}
	}
}

func TestChartMonitoringIsCurrent(t *testing.T) {
	files, err := os.ReadDir(chart + "/monitoring")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if read(t, chart+"/monitoring/"+f.Name()) != read(t, "monitoring/"+f.Name()) {
			t.Errorf("the chart's copy of %s is out of date; run `make generate NAME=chart`", f.Name())
		}
	}
}

// TestChartUpgrade checks that an upgrade with another size and another permit changes nothing but the peer list, the
// permit and the number of pods. In particular, it must neither restart pods nor replace generated secrets.
func TestChartUpgrade(t *testing.T) {
	t.Parallel()
	before := render(t, release{}, everything)
	after := render(t, before, everything, "--is-upgrade", "--set=replicaCount=5,bootstrapUntil=never")
	got, want := after.text(statefulSet, "spec", "template"), before.text(statefulSet, "spec", "template")
	if got != want {
		t.Errorf("the pod template changed to\n%s\nfrom\n%s", got, want)
	}
	for name := range before {
		if name != statefulSet && name != configMap && after.text(name) != before.text(name) {
			t.Errorf("%s changed to\n%s\nfrom\n%s", name, after.text(name), before.text(name))
		}
	}
	peers := strings.Split(after.text(configMap, "data", "peers"), ",")
	if want := "https://etcd-4.etcd-headless.etcd.svc.cluster.local:2380"; len(peers) != 5 || peers[4] != want {
		t.Errorf("peers = %q, want five that end with %s", peers, want)
	}
}

// TestChartSettings gives the flags, the peer list and the users file to the server's parsers.
func TestChartSettings(t *testing.T) {
	t.Parallel()
	r := render(t, release{}, everything)
	var c container
	into(t, r.get(statefulSet, "spec", "template", "spec", "containers", 0), &c)
	args := checkContainer(t, c, map[string]string{"POD_NAME": "etcd-1"})
	cfg := parse(t, args, []string{"KEELSON_BOOTSTRAP_UNTIL=" + r.text(configMap, "data", "bootstrap-until")})
	if cfg.Autopilot.BootstrapUntil.IsZero() {
		t.Error("the member has no permit, want the one in the ConfigMap")
	}
	peers, err := config.ParsePeers(r.text(configMap, "data", "peers"))
	if err != nil || peers[1] != cfg.Advertise.Peer.String() {
		t.Errorf("peers = %q, %v; want the second to be %s", peers, err, cfg.Advertise.Peer)
	}

	volumes := r.text(statefulSet, "spec", "template", "spec", "volumes") + "\n" +
		r.text(statefulSet, "spec", "volumeClaimTemplates")
	checkContains(t, volumes, "path: root", "path: app", "name: etcd-app")
	var mounts []string
	for _, m := range c.VolumeMounts {
		checkContains(t, volumes, "name: "+m.Name+"\n")
		mounts = append(mounts, m.MountPath)
	}
	users := r.text(configMap, "data", "users.yaml")
	for _, dir := range regexp.MustCompile(`/etc/etcd/[a-z-]+`).FindAllString(strings.Join(args, " ")+users, -1) {
		if !slices.Contains(mounts, dir) {
			t.Errorf("the member reads files in %s, but has only the mounts %q", dir, mounts)
		}
	}

	dir := t.TempDir()
	users = strings.ReplaceAll(users, "/etc/etcd/passwords/", "")
	for name, text := range map[string]string{"users.yaml": users, "root": "r", "app": "a"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := authfile.Load(vfs.OS{}, filepath.Join(dir, "users.yaml")); err != nil {
		t.Errorf("loading the users file: %v\n%s", err, users)
	}
}

func TestChartPermit(t *testing.T) {
	t.Parallel()
	permit := func(installed release, args ...string) string {
		return render(t, installed, append(args, noAuth)...).text(configMap, "data", "bootstrap-until")
	}
	earliest := time.Now().Add(time.Hour).Truncate(time.Second)
	first, err := time.Parse(time.RFC3339, permit(release{}))
	if err != nil || first.Before(earliest) || first.After(time.Now().Add(time.Hour)) {
		t.Errorf("the permit of a first install is %v, %v; want an hour from now", first, err)
	}
	const past = "2020-01-02T03:04:05Z"
	expired := render(t, nil, noAuth, "--set=bootstrapUntil="+past)
	always := render(t, nil, noAuth, "--set=bootstrapUntil=always")
	for _, c := range []struct{ what, got, want string }{
		{"an upgrade", permit(expired, "--is-upgrade"), past},
		{"an upgrade that no longer sets always", permit(always, "--is-upgrade"), "never"},
		{"an upgrade from another chart", permit(release{}, "--is-upgrade"), "never"},
		{"an install over a claim", permit(existing("PersistentVolumeClaim", "data-etcd-2", nil)), "never"},
	} {
		if c.got != c.want {
			t.Errorf("the permit of %s is %q, want %q", c.what, c.got, c.want)
		}
	}
}

func TestChartShrink(t *testing.T) {
	t.Parallel()
	const base = "auth.rbac.create=false,"
	three := render(t, nil, noAuth)
	checkRejected(t, three, base+"replicaCount=1", "replicaCount=3 and members=1")
	checkRejected(t, three, base+"replicaCount=0,members=1", "while replicaCount is 0")

	shrinking := render(t, three, noAuth, "--set=members=1")
	shrinking[statefulSet]["status"] = map[string]any{"readyReplicas": 3}
	checkRejected(t, shrinking, base+"replicaCount=1", "still shrinking")
	shrinking[statefulSet]["status"] = map[string]any{"readyReplicas": 1}
	render(t, shrinking, noAuth, "--set=replicaCount=1,members=")

	five := render(t, three, noAuth, "--set=replicaCount=5")
	render(t, five, noAuth, "--set=replicaCount=3")
	stopped := render(t, five, noAuth, "--set=replicaCount=0")
	if got, want := stopped.text(configMap, "data", "peers"), five.text(configMap, "data", "peers"); got != want {
		t.Errorf("after scaling to zero, peers = %s, want %s", got, want)
	}
	checkRejected(t, stopped, base+"replicaCount=1", "replicaCount=5 and members=1")
}

// TestChartOffline checks the rendering that Argo CD does, in which the chart cannot read what it generated earlier.
func TestChartOffline(t *testing.T) {
	t.Parallel()
	const secure = "auth.client.secureTransport=true,auth.peer.secureTransport=true"
	checkRejected(t, nil, secure, "auth.rbac.existingSecret", "auth.token.privateKey.existingSecret",
		"auth.client.existingSecret", "auth.peer.existingSecret")

	r := render(t, nil, "--set="+secure, "--set=auth.rbac.existingSecret=root,auth.token.privateKey.existingSecret=jwt",
		"--set=auth.client.existingSecret=server,auth.peer.existingSecret=peer,auth.peer.allowedCN=member",
		"--set=auth.peer.certFilename=tls.crt")
	for name := range r {
		if strings.HasPrefix(name, "Secret/") {
			t.Errorf("the chart generates %s, although all Secrets exist", name)
		}
	}
	checkContains(t, r.text(statefulSet), "--cert-file=/etc/etcd/client-tls/cert.pem",
		"--peer-cert-file=/etc/etcd/peer-tls/tls.crt", "--peer-cert-allowed-cn=member")
}

func TestChartCertificates(t *testing.T) {
	t.Parallel()
	r := render(t, release{}, everything)
	const pod = "etcd-6.etcd-headless.etcd.svc.cluster.local"
	for _, c := range []struct {
		secret, ca, host string
		valid            bool
	}{
		{"etcd-server-tls", "etcd-server-tls", pod, true},
		{"etcd-server-tls", "etcd-server-tls", "etcd.etcd.svc", true},
		{"etcd-server-tls", "etcd-server-tls", "127.0.0.1", true},
		{"etcd-root-tls", "etcd-server-tls", "", true},
		{"etcd-peer-tls", "etcd-peer-tls", pod, true},
		{"etcd-root-tls", "etcd-peer-tls", "", false},
	} {
		err := verify(t, r, c.secret, secretFile(t, r, c.ca, "ca.crt"), c.host)
		if (err == nil) != c.valid {
			t.Errorf("verifying %s for %q with the CA in %s: got %v, want valid = %v", c.secret, c.host, c.ca, err, c.valid)
		}
	}

	// A new name and a deleted Secret both need a new certificate, which running members must still trust.
	installed := maps.Clone(r)
	delete(installed, "Secret/etcd-peer-tls")
	next := render(t, installed, everything, "--set=auth.client.extraDNSNames={db.example}")
	for secret, host := range map[string]string{"etcd-server-tls": "db.example", "etcd-peer-tls": pod} {
		if err := verify(t, next, secret, secretFile(t, r, secret, "ca.crt"), host); err != nil {
			t.Errorf("verifying the reissued %s with the old CA: %v", secret, err)
		}
	}

	delete(installed, "Secret/etcd-client-ca")
	checkRejected(t, installed, "auth.client.secureTransport=true,auth.peer.secureTransport=true", "etcd-client-ca")
}

// secretFile returns the content of a key in a Secret.
func secretFile(t *testing.T, r release, secret, key string) []byte {
	t.Helper()
	b, err := base64.StdEncoding.DecodeString(r.text("Secret/"+secret, "data", key))
	if err != nil {
		t.Fatalf("decoding %s of %s: %v", key, secret, err)
	}
	return b
}

// verify checks the certificate in a Secret against a CA, for use by both servers and clients.
func verify(t *testing.T, r release, secret string, ca []byte, host string) error {
	t.Helper()
	pair, err := tls.X509KeyPair(secretFile(t, r, secret, "tls.crt"), secretFile(t, r, secret, "tls.key"))
	if err != nil {
		t.Fatalf("loading %s: %v", secret, err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		_, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host, KeyUsages: []x509.ExtKeyUsage{usage}})
		if err != nil {
			return err
		}
	}
	return nil
}

func TestChartRecovery(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]bool{
		"backup.url=":                                                  false,
		"backup.existingClaim=b":                                       true,
		"backup.existingClaim=b,recoverAfter=0":                        false,
		"backup.url=s3://b,backup.keySecret=k":                         false,
		"backup.url=s3://b,backup.keySecret=k,backup.identitySecret=i": true,
	} {
		got := strings.Contains(render(t, nil, noAuth, "--set="+values).text(statefulSet), "--recover-after")
		if got != want {
			t.Errorf("with %s, automatic recovery is %v, want %v", values, got, want)
		}
	}
}

func TestChartMonitoring(t *testing.T) {
	t.Parallel()
	const values = "--set=metrics.podMonitor.enabled=true,metrics.prometheusRule.enabled=true," +
		"metrics.dashboard.enabled=true"
	r := render(t, nil, noAuth, values, "--set=backup.existingClaim=b")
	checkContains(t, r.text("PodMonitor/etcd"), "replacement: etcd/etcd")
	checkContains(t, r.text("ConfigMap/etcd-dashboard"), `etcd_server_has_leader{job=\"etcd/etcd\"}`)
	rules := r.text("PrometheusRule/etcd")
	checkContains(t, rules, `up{job="etcd/etcd"}`, "EtcdBackupLate", "{{ $labels.instance }}")
	if strings.Contains(rules, `job="etcd"`) {
		t.Errorf("some rules select a job that the monitor does not set:\n%s", rules)
	}
	if strings.Contains(render(t, nil, noAuth, values).text("PrometheusRule/etcd"), "EtcdBaseBackupMissing") {
		t.Error("a cluster without backups has the alerts for backups, which would always fire")
	}

	const runbook = "docs/operate/troubleshooting.md#"
	checkContains(t, rules, "runbook_url: "+runbook)
	r = render(t, nil, noAuth, values, "--set=backup.existingClaim=b",
		"--set=metrics.prometheusRule.runbookBaseURL=https://git.example.com/keelson/")
	rules = r.text("PrometheusRule/etcd")
	got := strings.Count(rules, "runbook_url: https://git.example.com/keelson/"+runbook)
	if want := strings.Count(rules, "alert: "); got != want {
		t.Errorf("%d alerts link to the base URL, want all %d:\n%s", got, want, rules)
	}
}

// TestChartParents checks that the values of the charts that depend on Bitnami's are accepted and take effect.
func TestChartParents(t *testing.T) {
	t.Parallel()
	for parent, want := range map[string][]string{
		"apisix":   {"--auto-compaction-retention=1h", "runAsUser: 1001"},
		"milvus":   {"--auto-compaction-retention=1000", "ETCD_ELECTION_TIMEOUT", "periodSeconds: 20", "storage: 10Gi"},
		"mayastor": {"--auto-compaction-retention=100", "storageClassName: mayastor-etcd-localpv", "requiredDuring"},
	} {
		r := render(t, nil, "--values=testdata/"+parent+".yaml")
		checkContains(t, r.text(statefulSet), want...)
		if strings.Contains(r.text(statefulSet), "--auth-file") || strings.Contains(r.text("Service/etcd"), "nodePort") {
			t.Errorf("%s gets authentication or a node port, but has neither with Bitnami's chart", parent)
		}
	}
}

// TestChartTakeover checks that the chart keeps what Bitnami's chart has left, and selects its pods.
func TestChartTakeover(t *testing.T) {
	t.Parallel()
	labels := map[string]string{"app.kubernetes.io/name": "etcd", "app.kubernetes.io/instance": "milvus"}
	old := existing("Pod", "milvus-etcd-0", labels)
	secrets := map[string]string{"milvus-etcd": "etcd-root-password", "milvus-etcd-jwt-token": "jwt-token.pem"}
	for name, key := range secrets {
		maps.Copy(old, existing("Secret", name, labels))
		old["Secret/"+name]["data"] = map[string]any{key: "b2xk"}
	}
	checkRejected(t, old, "fullnameOverride=milvus-etcd", "selectorLabels")

	r := render(t, old, "--set=fullnameOverride=milvus-etcd",
		`--set-json=selectorLabels={"app.kubernetes.io/name": "etcd", "app.kubernetes.io/instance": "milvus"}`)
	for name, key := range secrets {
		if got := r.text("Secret/"+name, "data", key); got != "b2xk" {
			t.Errorf("%s of Secret %s is %q, want the old value", key, name, got)
		}
	}
	const want = "app.kubernetes.io/instance: milvus\napp.kubernetes.io/name: etcd"
	for _, name := range []string{"Service/milvus-etcd", "Service/milvus-etcd-headless"} {
		if got := r.text(name, "spec", "selector"); got != want {
			t.Errorf("%s selects\n%s\nwant\n%s", name, got, want)
		}
	}
}

func TestChartRejects(t *testing.T) {
	t.Parallel()
	// The chart reports all problems at once, so one rendering can check several.
	for values, want := range map[string][]string{
		"image.repository=bitnamilegacy/etcd,disasterRecovery.enabled=true,startFromSnapshot.enabled=true": {
			"keelson/etcd", "backup.url", "etcdctl cluster init --from-snapshot",
		},
		"image.repository=milvusdb/etcd,configuration=x,resourcesPreset=small,replicaCount=4": {
			"keelson/etcd", "extraArgs", "Use resources", "not 4",
		},
		"extraEnvVars[0].name=ETCD_ROOT_PASSWORD,extraEnvVars[1].name=ETCD_DATA_DIR,extraArgs={--name=x}": {
			"auth.rbac.existingSecret", "conflicts with --data-dir", "--name in extraArgs",
		},
		"members=5,bootstrapUntil=2999-01-01T00:00:00Z,recoverAfter=2m,backup.url=s3://b,backup.identitySecret=i": {
			"Each member needs a pod", "7 days", "at least 3m", "Set backup.keySecret", "needs backup.keySecret",
		},
		"backup.url=file:///tmp,auth.client.enableAuthentication=true,auth.rbac.users.a.roles={b}": {
			"backup.existingClaim", "auth.client.secureTransport", "auth.rbac.create=true", "role b",
		},
		"auth.peer.secureTransport=true,auth.peer.existingSecret=p,backup.keySecret=k,recoverMaxAge=0": {
			"auth.peer.allowedCN", "no backups", "recoverMaxAge must be positive",
		},
		"bootstrapUntil=tomorrow,backup.ulr=s3://b": {"bootstrapUntil", "ulr"},
	} {
		checkRejected(t, nil, "auth.rbac.create=false,"+values, want...)
	}
	checkRejected(t, render(t, nil, noAuth), "auth.peer.secureTransport=true,nameOverride=e,fullnameOverride=etcd",
		"peer URL would change", "selectorLabels")
}

func checkContains(t *testing.T, text string, want ...string) {
	t.Helper()
	for _, part := range want {
		if !strings.Contains(text, part) {
			t.Errorf("the rendered object lacks %q:\n%s", part, text)
		}
	}
}

func TestChartNumericLabels(t *testing.T) {
	t.Parallel()
	r := render(t, release{}, `--set-json=podLabels={"build": 20260101, "version": 1.5}`)
	for label, want := range map[string]string{"build": "20260101", "version": "1.5"} {
		if got := r.get("StatefulSet/etcd", "spec", "template", "metadata", "labels", label); got != want {
			t.Errorf("pod label %s = %#v, want %q", label, got, want)
		}
	}
}

func TestChartMonitorFollowsPortName(t *testing.T) {
	t.Parallel()
	r := render(t, release{}, "--set=metrics.serviceMonitor.enabled=true,service.metricsPortNameOverride=http-metrics")
	want := r.text("Service/etcd-headless", "spec", "ports", 2, "name")
	if got := r.text("ServiceMonitor/etcd", "spec", "endpoints", 0, "port"); got != want {
		t.Errorf("the ServiceMonitor scrapes the port %q, want the Service's port %q", got, want)
	}
}
