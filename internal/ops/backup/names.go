package backup

import (
	"fmt"
	"path"
	"strings"

	"keelson/internal/base"
)

// These are the names in the directory of a generation. See docs/reference/format/backup.md.
const (
	descriptionName = "generation"
	heartbeatName   = "heartbeat"
	baseDir         = "base"
	manifestName    = "manifest"
	snapshotName    = "snapshot.db.zst"
	ageSuffix       = ".age"
	logDir          = "log"
)

const (
	baseNameFormat = "%012d-r%d-%s-%s"
	logNameFormat  = "%012d-%012d-r%d-%d-%d.log"
)

// baseName returns the name of a base's directory. The time and the member keep two bases at one position apart.
func baseName(id base.GenerationID, m Manifest) string {
	taken := m.Taken.Time().Format("20060102T150405.000Z")
	name := fmt.Sprintf(baseNameFormat, m.Position.Index, m.Position.Revision, taken, m.Member)
	return path.Join(id.String(), baseDir, name)
}

// logName returns the name of a log file.
func logName(id base.GenerationID, from, to Position) string {
	name := fmt.Sprintf(logNameFormat, from.Index, to.Index, from.Revision, to.Revision, int64(to.Time))
	return path.Join(id.String(), logDir, name)
}

// claimedIndex returns the last raft index that an object would hold if its name were true, or 0 if the name is not
// that of a log file or of a file in a base. It is used to judge objects that cannot be authenticated.
func claimedIndex(name string) base.Index {
	var from, to base.Index
	switch parts := strings.Split(name, "/"); {
	case len(parts) == 3 && parts[1] == logDir:
		_, _ = fmt.Sscanf(parts[2], "%d-%d-r", &from, &to) // A failure leaves the result at 0.
	case len(parts) == 4 && parts[1] == baseDir:
		_, _ = fmt.Sscanf(parts[2], "%d-r", &to)
	}
	return to
}
