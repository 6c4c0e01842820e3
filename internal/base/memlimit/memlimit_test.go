package memlimit

import (
	"io/fs"
	"math"
	"runtime/debug"
	"testing"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]int64{
		"": 0, "0": 0, "512MiB": 512 << 20, "512Mi": 512 << 20, "2GB": 2e9, "1.5 GiB": 3 << 29, "134217728": Min,
	} {
		got, err := Parse(text)
		if got != want || err != nil {
			t.Errorf("Parse(%q) = %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"512", "127MiB", "-1GiB", "much", "9EiB"} {
		got, err := Parse(text)
		if err == nil {
			t.Errorf("Parse(%q) = %d, want an error", text, got)
		}
	}
}

func TestDefault(t *testing.T) {
	machine, err := machineBytes()
	if err != nil || machine < Min {
		t.Fatalf("machineBytes() = %d, %v, want the machine's memory", machine, err)
	}
	for want, files := range map[int64]map[string]string{
		min(machine, goLimit): {"/sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n"},
		100:                   {"/sys/fs/cgroup/memory.max": "100\n", "/proc/self/cgroup": "0::/\n"},
		200: {
			"/sys/fs/cgroup/a/memory.max":   "200\n",
			"/sys/fs/cgroup/a/b/memory.max": "max\n",
			"/proc/self/cgroup":             "0::/a/b\n",
		},
		300: {
			"/sys/fs/cgroup/memory/a/memory.limit_in_bytes": "300\n",
			"/sys/fs/cgroup/memory/b/memory.limit_in_bytes": "1\n",
			"/proc/self/cgroup":                             "5:cpu:/b\n4:memory:/a\n0::/\n",
		},
	} {
		got := Default(func(name string) ([]byte, error) {
			if text, ok := files[name]; ok {
				return []byte(text), nil
			}
			return nil, fs.ErrNotExist
		})
		if got != want {
			t.Errorf("Default with the files %q = %d, want %d", files, got, want)
		}
	}
}

func TestApply(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(math.MaxInt64))
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	before := Apply(0)
	const limit = 256 << 20
	got := Apply(limit)
	soft := debug.SetMemoryLimit(-1)
	if got != limit || soft >= limit || soft < limit*3/4 {
		t.Errorf("Apply(%d) = %d with a soft limit of %d, want the same limit and a slightly lower one", limit, got, soft)
	}
	if ballast != nil {
		t.Error("the ballast is allocated under a small limit, want none")
	}
	after := Apply(0)
	if after != before {
		t.Errorf("the default is %d after a call of Apply, want %d as before", after, before)
	}
}
