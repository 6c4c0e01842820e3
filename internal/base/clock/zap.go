package clock

import (
	"time"

	"go.uber.org/zap/zapcore"
)

// ForLogs adapts c for zap.WithClock. Tickers still come from the system clock, because zap needs them
// only to flush buffered writers, which we do not use.
func ForLogs(c Clock) zapcore.Clock { return logClock{zapcore.DefaultClock, c} }

type logClock struct {
	zapcore.Clock
	clock Clock
}

func (l logClock) Now() time.Time { return l.clock.Now() }
