package backup

import (
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"
)

// Names of objects. They are the index of the repository: see docs/reference/format/backup.md.
const (
	markName     = "keelson-backup.json"
	checkName    = "keelson-check"
	manifestName = "manifest.json"
	databaseName = "base.db.zst"
	logDir       = "log"
	logSuffix    = ".log.zst"
	mergedSuffix = ".tar"
	ageSuffix    = ".age"

	baseTimeLayout = "20060102T150405Z"
)

// baseName returns the name of the directory of a base. Histories count from 1, see
// Repository.WriteBase.
func baseName(at time.Time, revision int64, history int) string {
	name := fmt.Sprintf("%s-r%016x", at.UTC().Format(baseTimeLayout), revision)
	if history > 1 {
		name += fmt.Sprintf("-h%d", history)
	}
	return name
}

// directory is the name of a base's directory, decoded.
type directory struct {
	name     string
	at       time.Time
	revision int64
	history  int
}

func parseDirectory(name string) (d directory, ok bool) {
	stamp, rest, _ := strings.Cut(name, "-r")
	at, err := time.Parse(baseTimeLayout, stamp)
	number, history, later := strings.Cut(rest, "-h")
	d = directory{name: name, at: at, history: 1}
	if err == nil {
		d.revision, err = strconv.ParseInt(number, 16, 64)
	}
	if err == nil && later {
		d.history, err = strconv.Atoi(history)
	}
	return d, err == nil && baseName(d.at, d.revision, d.history) == name
}

// object returns the name of the log file.
func (f LogFile) object(suffix string) string {
	return path.Join(f.Base, logDir, fmt.Sprintf("%016x-%016x-%d%s", f.From, f.To, f.Time.UnixMilli(), suffix))
}

// parseLog decodes the name of a log file, without its directory.
func parseLog(name string) (f LogFile, merged, ok bool) {
	numbers, suffix, _ := strings.Cut(name, ".")
	merged = "."+suffix == mergedSuffix
	if !merged && strings.TrimSuffix("."+suffix, ageSuffix) != logSuffix {
		return f, false, false
	}
	var err [3]error
	parts := strings.Split(numbers, "-")
	if len(parts) != len(err) {
		return f, false, false
	}
	var ms int64
	f.From, err[0] = strconv.ParseInt(parts[0], 16, 64)
	f.To, err[1] = strconv.ParseInt(parts[1], 16, 64)
	ms, err[2] = strconv.ParseInt(parts[2], 10, 64)
	f.Time = time.UnixMilli(ms).UTC()
	return f, merged, err == [3]error{} && f.From > 0 && f.From <= f.To && path.Base(f.object("."+suffix)) == name
}

func isEncrypted(name string) bool { return strings.HasSuffix(name, ageSuffix) }
