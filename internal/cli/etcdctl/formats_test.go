package etcdctl

import (
	"bytes"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// formatMatrix lists the output formats that each command supports, by their first letters. Commands marked
// "fixed" always print the same text, and those marked "any" ignore the format.
var formatMatrix = []struct{ formats, line string }{
	{"sjfp", "get alpha"},
	{"sjfp", "put alpha four"},
	{"sjfp", "del alpha"},
	{"sjfp", "txn"},
	{"sjfp", "watch alpha"}, // exit code 5 in all formats
	{"sjfp", "lock l1"},
	{"sjfp", "elect e1 prop"},
	{"sjfp", "lease grant 5"},
	{"sjf", "lease revoke 5"},
	{"sjfp", "lease timetolive 5"},
	{"sjfp", "lease list"},
	{"sjfp", "lease keep-alive 5 --once"},
	{"sjftp", "member list"},
	{"sjp", "member add n --peer-urls=http://n:2380"},
	{"sjp", "member remove 6"},
	{"sjp", "member update 6 --peer-urls=http://n:2380"},
	{"sjp", "member promote 6"},
	{"sjft", "endpoint status"},
	{"sjft", "endpoint hashkv"},
	{"sjft", "endpoint health"}, // exits with code 1 because the fake has alarms
	{"sjfp", "alarm list"},
	{"sjfp", "alarm disarm"},
	{"sjfp", "role add r2"},
	{"sjfp", "role delete r2"},
	{"sjfp", "role get r2"},
	{"sjfp", "role list"},
	{"sjfp", "role grant-permission r2 read k"},
	{"sjfp", "role revoke-permission r2 k"},
	{"sjfp", "user add u1:pw"},
	{"sjfp", "user delete u1"},
	{"sjp", "user get u1"},
	{"sjp", "user list"},
	{"sjfp", "user passwd u1 --interactive=false"},
	{"sjfp", "user grant-role u1 r1"},
	{"sjfp", "user revoke-role u1 r1"},
	{"sjp", "auth status"},
	{"sjp", "move-leader 6"},
	{"sjp", "downgrade validate 3.6"},
	{"sjp", "downgrade enable 3.6"},
	{"sjp", "downgrade cancel"},
	{"sjftp", "du"},
	{"sjft", "top"},
	{"sjft", "slow"},
	{"fixed", "console --at http://m1:2381"},
	{"sjft", "encryption status"},
	{"sjft", "encryption rotate"},
	{"sjt", "cluster status"},
	{"sj", "cluster init"},
	{"sj", "cluster recover --yes"},
	{"sjft", "scrub status"},
	{"sjft", "scrub now"},
	{"sjft", "tls status"},
	{"fixed", "compaction 5"},
	{"fixed", "defrag"},
	{"fixed", "snapshot save $DIR/s.db"},
	{"fixed", "auth enable"},
	{"fixed", "auth disable"},
	{"fixed", "make-mirror demo:2379 --rev 4"},
	{"fixed", "check perf --prefix m/"},      // rejected because the prefix has keys
	{"fixed", "check datascale --prefix m/"}, // likewise
	{"sjftp", "backup status"},
	{"sjp", "backup now"},
	{"sj", "backup check"},
	{"sj", "undo alpha --rev 3 --dry-run"},
	{"sj", "history alpha"},
	{"fixed", "backup list --url none"}, // rejected because the URL is invalid
	{"any", "backup"},
	{"any", "cluster"},
	{"any", "version"},
	{"any", "completion bash"},
	{"any", "options"},
	{"any", "help"},
}

func TestFormatMatrix(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	dir := t.TempDir()
	peers := []string{"demo status open", "demo survey healthy", "demo init accepted", "demo recover confirmed"}
	run := func(line, format string) (rc int, stderr string) {
		fake := newFakeServer(t)
		fake.auth.rootGranted = true
		interrupts := make(chan struct{}, 1)
		var errOut bytes.Buffer
		args := append(
			[]string{"--endpoints=demo:2379", "--command-timeout=1m", "-w", format},
			strings.Fields(strings.ReplaceAll(line, "$DIR", dir))...)
		rc = Main(args, Process{
			Stdin: strings.NewReader(
				"\n\n\n",
			),
			Stdout:      &triggerBuffer{trigger: func() { interrupts <- struct{}{} }},
			Stderr:      &errOut,
			Clock:       frozenClock{},
			Dial:        newFakePeers(t, peers...).dial,
			DialOptions: fake.dialOptions(),
			Interrupts:  func() <-chan struct{} { return interrupts },
		})
		return rc, errOut.String()
	}
	for _, row := range formatMatrix {
		usual, _ := run(row.line, "simple")
		for _, format := range []string{"simple", "json", "fields", "table", "protobuf"} {
			rc, stderr := run(row.line, format)
			rejected := rc == exitUnsupported && strings.Contains(stderr, "support")
			shown := row.formats == "fixed" || row.formats == "any" || strings.Contains(row.formats, format[:1])
			if rejected == shown || shown && rc != usual {
				t.Errorf("%s -w %s: exit code %d (%d with -w simple), stderr %q; want supported = %v",
					row.line, format, rc, usual, stderr, shown)
			}
		}
		rc, stderr := run(row.line, "xml")
		if rejected := rc == exitUnsupported &&
			stderr == "Error: unsupported output format\n"; rejected == (row.formats == "any") {
			t.Errorf("%s -w xml: exit code %d, stderr %q; want rejected = %v",
				row.line, rc, stderr, row.formats != "any")
		}
	}
}

// TestFormatMatrixIsComplete checks that each command has a row in formatMatrix. Hidden commands are exempt,
// because they only print the name of their replacement.
func TestFormatMatrixIsComplete(t *testing.T) {
	known := map[string]bool{}
	root := rootCommand(&ctl{})
	root.InitDefaultHelpCmd()
	for _, row := range formatMatrix {
		cmd, _, err := root.Find(strings.Fields(row.line))
		if err != nil {
			t.Fatal(err)
		}
		known[cmd.CommandPath()] = true
	}
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		if cmd.Runnable() && !cmd.Hidden && !known[cmd.CommandPath()] {
			t.Errorf("command %s is missing from the table of output formats", cmd.CommandPath())
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(root)
}
