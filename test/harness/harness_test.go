package harness_test

import (
	"os"
	"strings"
	"testing"

	"keelson/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

func TestLog(t *testing.T) {
	log := harness.NewLog()
	log.Write([]byte("first\nsecond li"))
	if line, ok := log.Find("second"); ok {
		t.Errorf("Find returned the incomplete line %q", line)
	}
	go func() {
		log.Write([]byte("ne\n"))
		log.End()
	}()
	if got, _ := log.Await(t, "second"); got != "second line" {
		t.Errorf("Await returned %q, want %q", got, "second line")
	}
	if line, ok := log.Await(t, "third"); ok {
		t.Errorf("Await returned %q for a text that was never logged", line)
	}
	if got, want := log.Tail(1), "second line\n"; got != want {
		t.Errorf("Tail(1) = %q, want %q", got, want)
	}
}

// TestCluster checks that the members of NewCluster find each other, and that a member keeps its addresses and
// data across a restart.
func TestCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	members := harness.NewCluster(t, 3, "--unsafe-no-fsync")
	for _, m := range members {
		m.Launch()
	}
	for _, m := range members {
		if !m.AwaitReady() {
			t.Fatalf("member %s exited during startup", m.Name)
		}
	}
	ctl := func(m *harness.Member, args ...string) string {
		args = append(args, "--endpoints", m.ClientURL(), "--dial-timeout=1m", "--command-timeout=1m")
		return strings.TrimSpace(harness.Run(t, "etcdctl", args...))
	}
	ctl(members[0], "put", "key", "value")
	members[1].Restart()
	if got := ctl(members[1], "get", "key", "--print-value-only"); got != "value" {
		t.Errorf("the restarted member has the value %q, want %q", got, "value")
	}
}
