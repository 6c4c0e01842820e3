package rpc

import (
	"net"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"keelson/internal/base/clock"
	"keelson/internal/base/wire"
)

// SlowLog logs unary calls that take longer than Limit, and all calls at debug level. The lines
// have the message "request stats". They do not contain values.
type SlowLog struct {
	Logger *zap.Logger
	Clock  clock.Clock
	Limit  time.Duration
	// HideKeys leaves keys out of the lines, and out of Operations.Slow.
	HideKeys bool
}

// slowLog is a SlowLog that knows whether the debug level is enabled.
type slowLog struct {
	SlowLog
	debug bool
}

func newSlowLog(l SlowLog) slowLog { return slowLog{l, l.Logger.Core().Enabled(zap.DebugLevel)} }

// check returns the log entry for a call of the given duration, or nil if the call is not to be logged.
func (l *slowLog) check(took time.Duration) *zapcore.CheckedEntry {
	level := zap.DebugLevel
	switch {
	case l.debug:
	case took > l.Limit:
		level = zap.WarnLevel
	default:
		return nil
	}
	return l.Logger.Check(level, "request stats")
}

// fields returns the same fields as etcd's log line. Counts and sizes are -1 for methods that are
// not hot.
func (l *slowLog) fields(
	remote net.Addr,
	start time.Time,
	took time.Duration,
	method string,
	st callStats,
) []zap.Field {
	content := ""
	if st.content != nil && !l.HideKeys {
		content = st.content.Describe()
	}
	return []zap.Field{
		zap.Time("start time", start), zap.Duration("time spent", took),
		zap.String("remote", remote.String()), zap.String("response type", method),
		zap.Int64("request count", st.requestCount), zap.Int("request size", st.requestSize),
		zap.Int64("response count", st.responseCount), zap.Int("response size", st.responseSize),
		zap.String("request content", content),
	}
}

// callStats are counts and sizes of a call.
type callStats struct {
	requestCount, responseCount int64
	requestSize, responseSize   int
	content                     interface{ Describe() string } // the request; nil for methods that are not hot
}

// undecoded is a request for which only the size is logged.
type undecoded []byte

func measure(req any, resp []byte) callStats {
	st := callStats{responseSize: len(resp)}
	switch r := req.(type) {
	case *wire.RangeRequest:
		st.requestSize, st.content, st.responseCount = len(r.Raw), r, int64(wire.Number(resp, 4))
	case *wire.PutRequest:
		st.requestCount, st.requestSize, st.content = 1, len(r.Raw), r
	case *wire.DeleteRangeRequest:
		st.requestSize, st.content, st.responseCount = len(r.Raw), r, int64(wire.Number(resp, 2))
	case *wire.TxnRequest:
		st.requestCount, st.requestSize, st.content = int64(len(r.Failure)), len(r.Raw), r
		if wire.Number(resp, 2) != 0 { // succeeded
			st.requestCount = int64(len(r.Success))
		}
	case undecoded:
		st.requestCount, st.requestSize = -1, len(r)
	default:
		return callStats{requestCount: -1, responseCount: -1, requestSize: -1, responseSize: -1}
	}
	return st
}
