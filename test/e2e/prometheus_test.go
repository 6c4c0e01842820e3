package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"keelson/test/harness"
)

// TestPrometheus runs a real Prometheus with packaging/monitoring, which scrapes three members.
// Every query of the dashboard must have a result, and every alert rule must be valid. It needs
// Debian's package, which CI installs.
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

	members := startThree(t)
	client := members[0].client()
	targets := make([]string, len(members))
	for i, m := range members {
		targets[i] = m.clientAddr
	}
	dir, addr := t.TempDir(), freeAddr(t)
	config := fmt.Sprintf("global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [%s/alerts.yaml]\n"+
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
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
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
					Rules []struct{ Name, Health, LastError string }
				}
			}
		}
		if !ask("/api/v1/rules", &resp) || len(resp.Data.Groups) != 1 {
			return false
		}
		for _, rule := range resp.Data.Groups[0].Rules {
			if rule.Health == "err" {
				t.Fatalf("evaluating rule %s failed: %s", rule.Name, rule.LastError)
			}
			if rule.Health != "ok" {
				return false
			}
		}
		return true
	})
}
