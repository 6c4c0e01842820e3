package observability

import "github.com/prometheus/procfs"

// residentBytes returns the resident set size, or 0 if /proc is not mounted.
func residentBytes() int64 {
	self, err := procfs.Self()
	if err != nil {
		return 0
	}
	stat, err := self.Stat()
	if err != nil {
		return 0
	}
	return int64(stat.ResidentMemory())
}
