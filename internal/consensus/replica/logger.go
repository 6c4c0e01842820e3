package replica

import (
	"fmt"
	"strings"

	"go.uber.org/zap"
)

// raftLogger is the logger of the raft library.
type raftLogger struct{ s *zap.SugaredLogger }

func (l raftLogger) Debug(v ...any)            { l.s.Debug(v...) }
func (l raftLogger) Debugf(f string, v ...any) { l.s.Debugf(f, v...) }
func (l raftLogger) Error(v ...any)            { l.s.Error(v...) }
func (l raftLogger) Errorf(f string, v ...any) { l.s.Errorf(f, v...) }
func (l raftLogger) Info(v ...any)             { l.s.Info(v...) }
func (l raftLogger) Warning(v ...any)          { l.s.Warn(v...) }

// Infof logs one message only at debug level: several acknowledgements came at once, and the last
// one did the work of the others. That is normal when storage is written asynchronously.
func (l raftLogger) Infof(f string, v ...any) {
	if strings.HasPrefix(f, "entry at index %d missing from unstable log") {
		l.s.Debugf(f, v...)
		return
	}
	l.s.Infof(f, v...)
}

func (l raftLogger) Warningf(f string, v ...any) {
	l.s.Warnf(f, v...)
}
func (l raftLogger) Fatal(v ...any)            { l.s.Panic(v...) }
func (l raftLogger) Fatalf(f string, v ...any) { l.s.Panicf(f, v...) }
func (l raftLogger) Panic(v ...any)            { l.s.Panic(v...) }

// Panicf panics with a *LostLogError if the log has lost entries, or with an *unreadableError. Both
// stop the member gracefully. All other panics are bugs.
func (l raftLogger) Panicf(f string, v ...any) {
	if lost := lostLog(f, v); lost != nil {
		panic(lost)
	}
	if strings.HasPrefix(f, "error scanning unapplied entries") {
		// The entries were applied a moment ago, so storage has reported them as compacted.
		panic(&unreadableError{fmt.Errorf(f, v...)})
	}
	l.s.Panicf(f, v...)
}
