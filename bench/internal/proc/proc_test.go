package proc

import (
	"os"
	"slices"
	"testing"
)

func TestSumOf(t *testing.T) {
	const text = `# HELP etcd_sent x
# TYPE etcd_sent counter
etcd_sent{To="a b"} 2
etcd_sent{To="c"} 1.5
etcd_sent_total 9
other 4e+06
`
	for name, want := range map[string]float64{"etcd_sent": 3.5, "other": 4e6, "none": 0} {
		if got, err := sumOf(text, name); got != want || err != nil {
			t.Errorf("%s is %v (%v), want %v", name, got, err, want)
		}
	}
	if _, err := sumOf("bad x\n", "bad"); err == nil {
		t.Error("a value that is no number was read")
	}
}

func TestStatusOf(t *testing.T) {
	f, err := statusOf(os.Getpid(), "VmHWM", "VmRSS", "RssAnon")
	if err != nil || f[0] < f[1] || f[1] < f[2] || f[2] == 0 {
		t.Errorf("statusOf() = %d, %v; want VmHWM >= VmRSS >= RssAnon > 0", f, err)
	}
	if _, err := statusOf(0, "VmRSS"); err == nil {
		t.Error("a process that does not exist has a status")
	}
}

func TestFreePorts(t *testing.T) {
	ports, err := freePorts(6)
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(ports)
	if len(slices.Compact(ports)) != 6 || ports[0] < lowestPort || ports[5] >= highestPort {
		t.Errorf("ports = %d, want 6 distinct ports in [%d, %d)", ports, lowestPort, highestPort)
	}
}

func TestNewCluster(t *testing.T) {
	c, err := NewCluster("bin", t.TempDir(), 3, Settings{"snapshot-count": 7})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range c.Members {
		if b, err := os.ReadFile(m.configFile()); err != nil || len(b) == 0 {
			t.Errorf("configuration of %s: %d bytes, %v", m.Name, len(b), err)
		}
	}
	if err := c.Err(); err != nil {
		t.Error(err)
	}
	if got := c.Others(1); !slices.Equal(got, []int{0, 2}) {
		t.Errorf("Others(1) = %d, want [0 2]", got)
	}
	c.Close()
}

// TestMemberThatEnds checks that a program that exits on its own is reported as an error, and that nothing
// keeps waiting for it.
func TestMemberThatEnds(t *testing.T) {
	c, err := NewCluster("/bin/false", t.TempDir(), 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.Start(t.Context()); err == nil {
		t.Fatal("Start succeeded, want an error")
	}
	if c.Err() == nil {
		t.Error("Err returns no error")
	}
}

func TestCountOf(t *testing.T) {
	const text = "rchar: 1\nwrite_bytes: 77\ncancelled_write_bytes: 5\nRss:   12 kB\nbad: x\nnone:\n"
	for name, want := range map[string]int64{"write_bytes": 77, "Rss": 12 << 10} {
		if got, err := countOf(text, name); got != want || err != nil {
			t.Errorf("%s is %d (%v), want %d", name, got, err, want)
		}
	}
	for _, name := range []string{"bad", "none", "absent"} {
		if _, err := countOf(text, name); err == nil {
			t.Errorf("countOf(%q) succeeded, want an error", name)
		}
	}
}

// TestCPUTime checks that the CPU time of a process increases while it works. A process that does not exist is
// an error.
func TestCPUTime(t *testing.T) {
	before, err := cpuTime(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	for OwnCPU() == 0 {
		continue
	}
	after, err := cpuTime(os.Getpid())
	if err != nil || after <= before {
		t.Errorf("cpuTime() = %v, %v; want more than the earlier %v", after, err, before)
	}
	if _, err := cpuTime(1 << 22); err == nil {
		t.Error("a process that does not exist has used time")
	}
}
