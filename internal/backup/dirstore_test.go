package backup

import (
	"net/url"
	"strings"
	"testing"

	"keelson/internal/clock"
	"keelson/internal/testing/fakedisk"
)

// TestPutIsDurable: an object survives a power cut, with the directories that Put has created.
func TestPutIsDurable(t *testing.T) {
	disk := fakedisk.NewMem()
	s, err := newDirStore(&url.URL{Path: "/mnt/backups"}, Outside{FS: disk, Clock: clock.Real{}})
	if err == nil {
		_, err = s.Put(t.Context(), "base/log/1", strings.NewReader("x"))
	}
	if err == nil {
		_, err = disk.Crash(fakedisk.CrashLose, 0).Stat("/mnt/backups/base/log/1")
	}
	if err != nil {
		t.Error(err)
	}
}
