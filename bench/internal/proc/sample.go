package proc

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Sample holds the CPU time and memory use of one process, or the sum over several processes.
type Sample struct {
	CPU       time.Duration // user and system, since the start
	Anonymous int64         // bytes of anonymous memory
	Resident  int64         // bytes of resident memory, with mapped files
}

// Plus returns the sum of two samples.
func (s Sample) Plus(o Sample) Sample {
	return Sample{CPU: s.CPU + o.CPU, Anonymous: s.Anonymous + o.Anonymous, Resident: s.Resident + o.Resident}
}

// Used returns the CPU time. It is cheap to read while a load runs.
func (m *Member) Used() (Sample, error) {
	cpu, err := cpuTime(m.Pid())
	if err != nil {
		return Sample{}, fmt.Errorf("%s: %w", m.Name, err)
	}
	return Sample{CPU: cpu}, nil
}

// Sample returns the member's CPU time and exact memory use. It is slower than Used, because the kernel has to
// walk the process's page tables.
func (m *Member) Sample() (Sample, error) {
	s, err := m.Used()
	if err != nil {
		return s, err
	}
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", m.Pid()))
	if err != nil {
		return s, fmt.Errorf("%s: %w", m.Name, err)
	}
	if s.Anonymous, err = countOf(string(b), "Anonymous"); err != nil {
		return s, err
	}
	s.Resident, err = countOf(string(b), "Rss")
	return s, err
}

// Switches returns the number of context switches of the member's threads, both voluntary and forced. Threads that
// have exited are not counted, which matters little because Go keeps its threads.
func (m *Member) Switches() (int64, error) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", m.Pid()))
	if err != nil {
		return 0, err
	}
	var sum int64
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			continue // the thread has just exited
		}
		for _, name := range []string{"voluntary_ctxt_switches", "nonvoluntary_ctxt_switches"} {
			n, err := countOf(string(b), name)
			if err != nil {
				return 0, err
			}
			sum += n
		}
	}
	return sum, nil
}

// countOf finds the line "name: N" or "name: N kB" and returns the value, in bytes for kB.
func countOf(text, name string) (int64, error) {
	for line := range strings.Lines(text) {
		rest, ok := strings.CutPrefix(line, name+":")
		if !ok {
			continue
		}
		fields := strings.Fields(rest)
		if len(fields) == 0 {
			break
		}
		n, err := strconv.ParseInt(fields[0], 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", name, err)
		}
		if len(fields) > 1 && fields[1] == "kB" {
			n <<= 10
		}
		return n, nil
	}
	return 0, fmt.Errorf("no value of %s", name)
}

// OwnCPU returns the CPU time of this program, user and system.
func OwnCPU() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// LoadAverage returns the machine's load average over 1, 5 and 15 minutes, or "unknown" if it cannot be read.
func LoadAverage() string {
	b, err := os.ReadFile("/proc/loadavg")
	fields := strings.Fields(string(b))
	if err != nil || len(fields) < 3 {
		return "unknown"
	}
	return strings.Join(fields[:3], " ")
}

// Addr returns the host and port of the client URL.
func (m *Member) Addr() string {
	_, addr, _ := strings.Cut(m.ClientURL, "://")
	return addr
}
