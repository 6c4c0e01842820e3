package observability

import (
	"context"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
)

// descriptorInterval is how often WatchDescriptors counts the open file descriptors.
const descriptorInterval = 10 * time.Minute

// WatchDescriptors updates os_fd_used and os_fd_limit until ctx is done. It logs a warning when 80% of
// the limit is in use.
func WatchDescriptors(ctx context.Context, fs vfs.FS, c clock.Clock, m *Metrics, lg *zap.Logger) {
	tick := c.NewTicker(descriptorInterval)
	defer tick.Stop()
	for {
		m.Guard.Run("file descriptors", func() { countDescriptors(fs, m, lg) })
		select {
		case <-tick.C():
		case <-ctx.Done():
			return
		}
	}
}

func countDescriptors(fs vfs.FS, m *Metrics, lg *zap.Logger) {
	limit, err := DescriptorLimit()
	if err != nil {
		lg.Warn("failed to get file descriptor limit", zap.Error(err))
		return
	}
	m.Process.DescriptorsLimit.Set(float64(limit))
	open, err := fs.List("/proc/self/fd")
	if err != nil {
		return // only Linux has this directory; other systems rely on the process metrics
	}
	m.Process.DescriptorsUsed.Set(float64(len(open)))
	if uint64(len(open)) >= limit/5*4 {
		lg.Warn("80% of file descriptors are used", zap.Int("used", len(open)), zap.Uint64("limit", limit))
	}
}
