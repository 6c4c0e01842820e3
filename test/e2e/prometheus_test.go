package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/test/harness"
)

// TestPrometheus runs a real Prometheus with packaging/monitoring, which scrapes three members.
// Every query of the dashboard must have a result, and every alert rule must be valid and use
// metrics that exist. It needs Debian's package, which CI installs.
func TestPrometheus(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	if _, err := exec.LookPath("prometheus"); err != nil {
		if os.Getenv("KEELSON_REQUIRE_PROMETHEUS") != "" {
			t.Fatal(err)
		}
		t.Skip("prometheus is not installed here")
	}
	files := must(filepath.Abs(filepath.Join(repoRoot, "packaging", "monitoring")))(t)
	check := exec.CommandContext(
		testContext(t),
		"promtool",
		"test",
		"rules",
		"alerts_test.yaml",
		"backup-alerts_test.yaml",
	)
	check.Dir = files
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}

	members := startMonitored(t)
	client := members[0].client()
	targets := make([]string, len(members))
	for i, m := range members {
		targets[i] = m.clientAddr
	}
	dir, addr := t.TempDir(), freeAddr(t)
	config := fmt.Sprintf("global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: ['%s/*alerts.yaml']\n"+
		"scrape_configs: [{job_name: etcd, static_configs: [{targets: [%s]}]}]\n", files, strings.Join(targets, ", "))
	if err := os.WriteFile(dir+"/prometheus.yaml", []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	server := exec.Command(
		"prometheus",
		"--config.file="+dir+"/prometheus.yaml",
		"--storage.tsdb.path="+dir+"/data",
		"--web.listen-address="+addr,
	)
	harness.Start(t, server)
	ask := func(path string, resp any) bool {
		r, err := http.Get("http://" + addr + path)
		if err != nil {
			return false // not yet
		}
		defer r.Body.Close()
		return json.NewDecoder(r.Body).Decode(resp) == nil && r.StatusCode == http.StatusOK
	}

	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(
		must(os.ReadFile(files+"/dashboard.json"))(t),
		&dashboard,
	); err != nil ||
		len(dashboard.Panels) == 0 {
		t.Fatalf("parsing dashboard.json: %d panels, error %v; want at least one panel", len(dashboard.Panels), err)
	}
	var queries []string
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, target.Expr)
			query := strings.ReplaceAll(target.Expr, "$__rate_interval", "10s")
			eventually(t, query, func() bool {
				_, _ = client.Get(t.Context(), "") // this is rejected, so the panel for failed requests has data
				var resp struct{ Data struct{ Result []any } }
				return ask("/api/v1/query?query="+url.QueryEscape(query), &resp) && len(resp.Data.Result) > 0
			})
		}
	}
	eventually(t, "all rules are evaluated", func() bool {
		var resp struct {
			Data struct {
				Groups []struct {
					Rules []struct{ Name, Query, Health, LastError string }
				}
			}
		}
		if !ask("/api/v1/rules", &resp) || len(resp.Data.Groups) != 2 {
			return false
		}
		for _, rule := range slices.Concat(resp.Data.Groups[0].Rules, resp.Data.Groups[1].Rules) {
			if rule.Health == "err" {
				t.Fatalf("evaluating rule %s failed: %s", rule.Name, rule.LastError)
			}
			if rule.Health != "ok" {
				return false
			}
			queries = append(queries, rule.Query)
		}
		return true
	})

	// An alert on a metric that does not exist is valid, but never fires. Some metrics need a member with users and
	// certificates, and the one for alarms appears only with the first alarm.
	secured := startSecured(t)
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1}
	eventually(t, "an alarm is raised", func() bool {
		_, err := pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(testContext(t), alarm)
		return err == nil
	})
	exported := secured.metrics()
	for _, name := range metricNames(queries) {
		if name == "keelson_keyspace_bytes" {
			continue // It appears only 30 seconds after startup. Package observability tests its name.
		}
		eventually(t, "a member exports "+name, func() bool {
			if exported[name].series > 0 {
				return true
			}
			for _, m := range members {
				maps.Copy(exported, m.metrics())
			}
			maps.Copy(exported, secured.metrics())
			return exported[name].series > 0
		})
	}
}

// startMonitored starts three members with autopilot and backups, so that every panel of the dashboard has data.
func startMonitored(t *testing.T) []*member {
	t.Helper()
	members := make([]*member, 3)
	var peers []string
	for i := range members {
		members[i] = newMember(t, filepath.Join(t.TempDir(), "data"))
		peers = append(peers, "http://"+members[i].peerAddr)
	}
	backups := "file://" + filepath.ToSlash(t.TempDir())
	for i, m := range members {
		m.base.Name = fmt.Sprintf("m%d", i)
		m.args = []string{
			"--peers=" + strings.Join(peers, ","), "--bootstrap-until=always",
			"--backup-url=" + backups, "--backup-plaintext", "--backup-log-interval=1s",
		}
		m.launch()
	}
	for i, m := range members {
		if !m.awaitReady() {
			t.Fatalf("m%d did not start:\n%s", i, m.Log.Tail(20))
		}
	}
	return members
}

// startSecured starts a member with encryption at rest, a file of users and a peer certificate.
func startSecured(t *testing.T) *member {
	t.Helper()
	dir := t.TempDir()
	files := map[string]string{
		"keys":       harness.Run(t, "etcdutl", "encryption", "keygen"),
		"password":   "secret",
		"users.yaml": "users: {root: {password-file: password, roles: [root]}}",
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	m := newMember(t, filepath.Join(dir, "data"))
	peer := "https://" + m.peerAddr
	m.args = []string{
		"--encryption-key=file:" + filepath.Join(dir, "keys"),
		"--auth-file=" + filepath.Join(dir, "users.yaml"), "--bcrypt-cost=4",
		"--peer-auto-tls", "--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer,
		"--initial-cluster=default=" + peer,
	}
	m.start()
	return m
}

var (
	// notMetrics matches the parts of a PromQL query that hold other names: matchers, ranges, labels and functions.
	notMetrics = regexp.MustCompile(`\{[^}]*\}|\[[^]]*\]|\b(by|on) \([^)]*\)|\w+\(`)
	// metricName requires an underscore, which excludes PromQL's keywords and Prometheus's own metric "up".
	metricName = regexp.MustCompile(`\w+_\w+`)
)

// metricNames returns the names of the metrics that the queries use.
func metricNames(queries []string) []string {
	names := metricName.FindAllString(notMetrics.ReplaceAllString(strings.Join(queries, " "), " "), -1)
	slices.Sort(names)
	return slices.Compact(names)
}
