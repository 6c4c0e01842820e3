package observability

import (
	"bytes"
	"encoding/json"
	"path"

	"github.com/coreos/go-systemd/v22/journal"
	"go.uber.org/zap/zapcore"
)

// journald writes JSON log lines to the systemd journal, with a priority that matches each line's level.
type journald struct{}

// Write implements io.Writer.
func (journald) Write(line []byte) (int, error) {
	var entry struct {
		Level  zapcore.Level
		Caller string
	}
	if err := json.Unmarshal(line, &entry); err != nil {
		return 0, err
	}
	priority := journal.PriCrit // dpanic, panic, fatal
	switch entry.Level {
	case zapcore.DebugLevel:
		priority = journal.PriDebug
	case zapcore.InfoLevel:
		priority = journal.PriInfo
	case zapcore.WarnLevel:
		priority = journal.PriWarning
	case zapcore.ErrorLevel:
		priority = journal.PriErr
	}
	err := journal.Send(string(bytes.TrimSpace(line)), priority, map[string]string{
		"PACKAGE": path.Dir(entry.Caller), "SYSLOG_IDENTIFIER": "etcd",
	})
	return len(line), err
}
