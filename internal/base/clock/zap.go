package clock

import (
	"time"

	"go.uber.org/zap/zapcore"
)

// ForLogs returns c for zap.WithClock. Tickers are the system's: zap needs them only to flush
// buffers, which are not used here.
func ForLogs(c Clock) zapcore.Clock { return logClock{zapcore.DefaultClock, c} }

type logClock struct {
	zapcore.Clock
	clock Clock
}

func (l logClock) Now() time.Time { return l.clock.Now() }
