package cluster

import (
	"syscall"
	"time"

	"keelson/bench/internal/proc"
)

// usage holds the CPU time and memory use of the members and clients during a turn.
type usage struct {
	cluster *proc.Cluster
	leader  int

	measuring    bool
	servers      []time.Duration // CPU of each member
	clients      time.Duration   // CPU of this program
	peakResident int64           // of the largest member
	anonymous    int64           // of the largest member, at the end
}

// edge is called at the start and at the end of the measured time.
func (u *usage) edge() error {
	clients := ownCPU()
	if !u.measuring {
		u.servers = make([]time.Duration, len(u.cluster.Members))
	}
	for i, m := range u.cluster.Members {
		cpu, err := m.CPU()
		if err != nil {
			return err
		}
		u.servers[i] = cpu - u.servers[i]
		if !u.measuring {
			if err := m.ResetPeak(); err != nil {
				return err
			}
			continue
		}
		peak, err := m.PeakResident()
		if err != nil {
			return err
		}
		anonymous, _, err := m.Memory()
		if err != nil {
			return err
		}
		u.peakResident, u.anonymous = max(u.peakResident, peak), max(u.anonymous, anonymous)
	}
	u.clients = clients - u.clients
	u.measuring = true
	return nil
}

func ownCPU() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}
