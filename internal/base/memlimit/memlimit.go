package memlimit

import (
	"errors"
	"math"
	"os"
	"path"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

const (
	// Min is the lowest limit that Parse accepts. The runtime and the smallest buffers need most of it.
	Min = 128 << 20
	// MinClientBytes is how much memory clients may hold however little the limit leaves them.
	MinClientBytes = 32 << 20
	// baselineBytes is the heap, the stacks and the runtime's own memory in a process that has no data or clients.
	baselineBytes = 16 << 20
	// fallback is the limit if the machine's memory cannot be determined.
	fallback = 8 << 30
)

// Parse parses the value of --memory-limit, such as "512MiB", "2GB" or a number of bytes. It returns 0 for "" and
// "0", which select the default.
func Parse(s string) (int64, error) {
	if s == "" {
		return 0, nil
	}
	n, err := humanize.ParseBytes(s)
	switch {
	case err != nil || n > math.MaxInt64/2:
		return 0, errors.New("want a size such as 512MiB or 4GiB")
	case n != 0 && n < Min:
		return 0, errors.New("want at least " + humanize.IBytes(Min))
	}
	return int64(n), nil
}

// goLimit is the value of GOMEMLIMIT, or math.MaxInt64. It is read before Apply can change it.
var goLimit = debug.SetMemoryLimit(-1)

// Default returns the lowest of GOMEMLIMIT, the limits of the process's cgroup and its parents, and the machine's
// memory, in bytes. It changes nothing.
func Default(readFile func(name string) ([]byte, error)) int64 {
	machine, err := machineBytes()
	if err != nil {
		machine = fallback
	}
	return min(goLimit, cgroupLimit(readFile), machine)
}

// cgroupLimit returns the lowest limit of the process's cgroup and its parents, or a huge value if there is none.
func cgroupLimit(readFile func(name string) ([]byte, error)) int64 {
	const v1Root, v1File = "/sys/fs/cgroup/memory", "memory.limit_in_bytes"
	const v2Root, v2File = "/sys/fs/cgroup", "memory.max"
	files := []string{path.Join(v1Root, v1File), path.Join(v2Root, v2File)} // in a container, the root is its cgroup
	groups, _ := readFile("/proc/self/cgroup")                              // only Linux has it
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controller, dir, _ := strings.Cut(rest, ":")
		for ; len(dir) > 1; dir = path.Dir(dir) {
			switch controller {
			case "":
				files = append(files, path.Join(v2Root, dir, v2File))
			case "memory":
				files = append(files, path.Join(v1Root, dir, v1File))
			}
		}
	}
	limit := int64(math.MaxInt64)
	for _, name := range files {
		text, _ := readFile(name)
		n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		if err == nil {
			limit = min(limit, n)
		}
	}
	return limit
}

// gcPercent is how much the heap may grow, in percent, before a garbage collection. Most of the heap is
// the key index, which has few pointers, so collections are cheap. Go's default of 100 would double the
// memory use for little benefit.
const gcPercent = 50

// ballastBytes is the size of an allocation that is never touched and therefore uses no physical memory. It
// lets the heap grow by an extra 16 MiB between collections. Without it, a small heap would be collected
// dozens of times a second.
const ballastBytes = 32 << 20

var ballast []byte

// Apply configures the garbage collector of the whole process for the given limit, or for the default if the limit
// is 0. It returns the limit in effect. It may be called again, but not concurrently. Code that runs inside another
// program must not call it.
func Apply(limit int64) int64 {
	if limit == 0 {
		limit = Default(os.ReadFile)
	}
	debug.SetMemoryLimit(softLimit(limit))
	if os.Getenv("GOGC") != "" {
		return limit
	}
	debug.SetGCPercent(gcPercent)
	switch {
	case limit < 32*ballastBytes: // the ballast counts toward the soft limit
		ballast = nil
	case ballast == nil:
		ballast = make([]byte, ballastBytes)
	}
	return limit
}

// softLimit returns Go's soft memory limit. It is lower than the process's limit because the heap overshoots it
// while a collection is running, and because the runtime does not count the program's static data.
func softLimit(limit int64) int64 { return limit / 10 * 9 }

// ForClients returns how many bytes clients may hold in a process that keeps the given number of bytes resident for
// other purposes. That is half of the free memory. The other half is for garbage, and for the error of the estimates
// that clients are charged. The result can be below MinClientBytes, or negative.
func ForClients(limit, resident int64) int64 {
	return (softLimit(limit) - baselineBytes - resident) / 2
}
