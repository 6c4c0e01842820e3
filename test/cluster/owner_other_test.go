//go:build !linux

package cluster

// socketOwner works only on Linux. On other systems, relays apply no faults and only process faults are
// tested.
func socketOwner(string, string, map[int]int) (int, error) { return 0, errNoOwner }
