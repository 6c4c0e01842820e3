package app

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/telemetry/observability"
)

// These constants divide the file descriptor limit so that some descriptors always remain for files.
// Connections that exceed their share either wait or replace idle connections. With a limit typical for servers,
// nearly all descriptors go to clients.
const (
	// reservedDescriptors are set aside for files, peers and monitoring. Clients get the rest.
	reservedDescriptors = 150
	// peerDescriptors are for connections from other members, each of which opens about ten.
	peerDescriptors = 64
	// metricsDescriptors are for connections to the metrics URLs.
	metricsDescriptors = 16
	// With a high limit, peers get 1/peerShare of it and the metrics URLs get 1/metricsShare.
	peerShare, metricsShare = 16, 64
)

// peerConns, metricsConns and clientConns return the current connection limits. They are functions because the
// descriptor limit can change while the process runs.
func peerConns() int    { return max(peerDescriptors, openFiles()/peerShare) }
func metricsConns() int { return max(metricsDescriptors, openFiles()/metricsShare) }
func clientConns() int {
	beyond := peerConns() - peerDescriptors + metricsConns() - metricsDescriptors
	return max(1, openFiles()-reservedDescriptors-beyond)
}

func openFiles() int {
	limit, err := observability.DescriptorLimit()
	if err != nil {
		return 0 // use the minimum
	}
	return int(min(limit, 1<<30))
}

// descriptorRetry is the time between two attempts to open a file.
const descriptorRetry = 20 * time.Millisecond

// descriptorWaiter makes a running member's storage wait while the process has too many open files. During startup the
// error is returned instead, because startup would wait forever.
type descriptorWaiter struct {
	clock   clock.Clock
	logger  *zap.Logger
	running atomic.Bool
	stopped chan struct{}
	logged  atomic.Int64 // time of the last log line
}

// again is the Retry function of the vfs.Retrying file system.
func (s *descriptorWaiter) again(err error) bool {
	if !s.running.Load() {
		return false
	}
	const pause = int64(5 * time.Second)
	now := s.clock.Now().UnixNano()
	if last := s.logged.Load(); now-last >= pause && s.logged.CompareAndSwap(last, now) {
		s.logger.Warn(
			"storage is waiting for a file descriptor; raise the limit of open files (ulimit -n), or close connections",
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

// retryOnEMFILE wraps fs so that it retries operations that fail for lack of file descriptors.
func (s *descriptorWaiter) retryOnEMFILE(fs vfs.FS) vfs.FS {
	return &vfs.Retrying{FS: fs, Retry: s.again}
}
