package proc

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

// CPU returns the CPU time of the member, user and system.
func (m *Member) CPU() (time.Duration, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", m.Pid()))
	if err != nil {
		return 0, fmt.Errorf("%s: %w", m.Name, err)
	}
	fields := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	var ticks int64
	for _, f := range fields[11:13] {
		n, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return 0, err
		}
		ticks += n
	}
	return time.Duration(ticks) * time.Second / 100, nil
}

// Memory returns the memory of the member in bytes: its anonymous memory, and its resident memory
// with mapped files.
func (m *Member) Memory() (anonymous, resident int64, err error) {
	f, err := statusOf(m.Pid(), "RssAnon", "VmRSS")
	return f[0], f[1], err
}

// ResetPeak resets the value of PeakResident.
func (m *Member) ResetPeak() error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", m.Pid()), []byte("5"), 0)
}

// PeakResident returns the peak of resident memory in bytes, with mapped files, since the start or
// the last ResetPeak.
func (m *Member) PeakResident() (int64, error) {
	f, err := statusOf(m.Pid(), "VmHWM")
	return f[0], err
}

// statusOf reads the named fields of /proc/PID/status and converts them from kB to bytes.
func statusOf(pid int, names ...string) ([]int64, error) {
	values := make([]int64, len(names))
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return values, err
	}
	for line := range strings.Lines(string(b)) {
		name, rest, _ := strings.Cut(line, ":")
		for i, want := range names {
			if fields := strings.Fields(rest); name == want && len(fields) > 0 {
				n, err := strconv.ParseInt(fields[0], 10, 64)
				if err != nil {
					return values, err
				}
				values[i] = n << 10
			}
		}
	}
	return values, nil
}

// Watch samples the process's anonymous memory every few milliseconds. The returned function stops
// sampling and returns the peak. The kernel tracks only peak resident memory, which includes mapped files.
func (m *Member) Watch() (peakAnonymous func() int64) { return WatchAnonymous(m.Pid()) }

// WatchAnonymous is like Member.Watch, but works for any process that belongs to the current user.
func WatchAnonymous(pid int) (peakAnonymous func() int64) {
	const every = 10 * time.Millisecond
	stop := make(chan struct{})
	var wg sync.WaitGroup
	var peak int64
	wg.Go(func() {
		t := time.NewTicker(every)
		defer t.Stop()
		for {
			if f, err := statusOf(pid, "RssAnon"); err == nil {
				peak = max(peak, f[0])
			}
			select {
			case <-stop:
				return
			case <-t.C:
			}
		}
	})
	return func() int64 {
		close(stop)
		wg.Wait()
		return peak
	}
}
