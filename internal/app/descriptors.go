package app

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/telemetry/obs"
)

// How the limit of file descriptors is divided, so that there are always some for files.
// Connections beyond their share wait, or replace idle ones. With a usual limit for servers nearly
// all are for clients.
const (
	// reservedDescriptors are for files, members and monitoring, the rest is for clients.
	reservedDescriptors = 150
	// peerDescriptors are for connections of other members, which have some ten each.
	peerDescriptors = 64
	// metricsDescriptors are for connections to the metrics URLs.
	metricsDescriptors = 16
	// peerShare and metricsShare of a high limit are for them.
	peerShare, metricsShare = 16, 64
)

// peerConns, metricsConns and clientConns return the present limits of connections. The limit of
// descriptors can change while the process runs.
func peerConns() int    { return max(peerDescriptors, openFiles()/peerShare) }
func metricsConns() int { return max(metricsDescriptors, openFiles()/metricsShare) }
func clientConns() int {
	beyond := peerConns() - peerDescriptors + metricsConns() - metricsDescriptors
	return max(1, openFiles()-reservedDescriptors-beyond)
}

func openFiles() int {
	limit, err := obs.DescriptorLimit()
	if err != nil {
		return 0 // use the minimum
	}
	return int(min(limit, 1<<30))
}

// descriptorRetry is the time between two attempts to open a file.
const descriptorRetry = 20 * time.Millisecond

// scarcity makes the storage of a running member wait while there are too many open files. During a
// start it returns the error, because the start would wait forever.
type scarcity struct {
	clock   clock.Clock
	logger  *zap.Logger
	running atomic.Bool
	stopped chan struct{}
	logged  atomic.Int64 // time of the last log line
}

// again implements vfs.Retrying.Retry.
func (s *scarcity) again(err error) bool {
	if !s.running.Load() {
		return false
	}
	const pause = int64(5 * time.Second)
	now := s.clock.Now().UnixNano()
	if last := s.logged.Load(); now-last >= pause && s.logged.CompareAndSwap(last, now) {
		s.logger.Warn(
			"storage waits for a file descriptor; raise the limit of open files (ulimit -n), or close connections",
			zap.Error(err),
		)
	}
	t := s.clock.NewTimer(descriptorRetry)
	defer t.Stop()
	select {
	case <-t.C():
		return true
	case <-s.stopped:
		return false
	}
}

// patient returns fs with these waits.
func (s *scarcity) patient(fs vfs.FS) vfs.FS { return &vfs.Retrying{FS: fs, Retry: s.again} }
