package packaging

import (
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// TestRunbooks checks that every alert links to a section of the troubleshooting page, and that the section names
// the alert.
func TestRunbooks(t *testing.T) {
	t.Parallel()
	const page = "docs/operate/troubleshooting.md"
	punctuation := regexp.MustCompile(`[^\w -]`)
	sections := map[string]string{} // by URL
	for _, section := range regexp.MustCompile(`(?m)^#+ `).Split(read(t, "../"+page), -1) {
		heading, text, _ := strings.Cut(section, "\n")
		anchor := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(heading), ""), " ", "-")
		sections[page+"#"+anchor] = text
	}

	for _, name := range []string{"monitoring/alerts.yaml", "monitoring/backup-alerts.yaml"} {
		var file struct {
			Groups []struct {
				Rules []struct {
					Alert       string
					Annotations map[string]string
				}
			}
		}
		if err := yaml.Unmarshal([]byte(read(t, name)), &file); err != nil {
			t.Fatalf("parsing %s: %v", name, err)
		}
		if len(file.Groups) != 1 {
			t.Fatalf("%s has %d groups of rules, want 1", name, len(file.Groups))
		}
		for _, rule := range file.Groups[0].Rules {
			url := rule.Annotations["runbook_url"]
			text, ok := sections[url]
			if !ok {
				t.Errorf("%s has the runbook_url %q, want a section of %s", rule.Alert, url, page)
			} else if !strings.Contains(text, "`"+rule.Alert+"`") {
				t.Errorf("%s links to %s, which does not mention it", rule.Alert, url)
			}
		}
	}
}
