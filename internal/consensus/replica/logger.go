package replica

import (
	"fmt"
	"strings"

	"go.uber.org/zap"
)

// Raft reports some conditions only through its logger, so they can be recognized only by the beginning of
// the format string. TestRaftFormats checks these prefixes against the version of raft in go.mod.
const (
	raftCommitBeyondLog = "tocommit(%d) is out of range [lastIndex(%d)]"
	raftConflict        = "entry %d conflict with committed entry"
	raftAppendCommitted = "after(%d) is out of range [committed(%d)]"
	raftStateBeyondLog  = "%x state.commit %d is out of range"
	raftScanFailed      = "error scanning unapplied entries"
	raftMissingUnstable = "entry at index %d missing from unstable log"
)

// raftLogger is the logger of the raft library.
type raftLogger struct{ s *zap.SugaredLogger }

func (l raftLogger) Debug(v ...any)            { l.s.Debug(v...) }
func (l raftLogger) Debugf(f string, v ...any) { l.s.Debugf(f, v...) }
func (l raftLogger) Error(v ...any)            { l.s.Error(v...) }
func (l raftLogger) Errorf(f string, v ...any) { l.s.Errorf(f, v...) }
func (l raftLogger) Info(v ...any)             { l.s.Info(v...) }
func (l raftLogger) Warning(v ...any)          { l.s.Warn(v...) }

// Infof demotes one of raft's messages to debug level. That message means that several acknowledgments arrived
// at once and the last did the work of the others, which is normal with asynchronous storage writes.
func (l raftLogger) Infof(f string, v ...any) {
	if strings.HasPrefix(f, raftMissingUnstable) {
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
	if strings.HasPrefix(f, raftScanFailed) {
		// The entries were applied a moment ago, so storage has reported them as compacted.
		panic(&unreadableError{fmt.Errorf(f, v...)})
	}
	l.s.Panicf(f, v...)
}
