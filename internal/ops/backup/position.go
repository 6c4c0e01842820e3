package backup

import (
	"fmt"
	"time"

	"keelson/internal/base"
)

// Position identifies the state of a generation after one raft entry. Two files are linked only if their
// positions are equal in every field, so a writer must copy the position that it continues from.
type Position struct {
	Index    base.Index `json:"index"`
	Term     base.Term  `json:"term"`
	Revision int64      `json:"revision"`
	// CompactRevision is the revision of the last accepted compaction, or negative if there was none.
	CompactRevision int64  `json:"compact_revision"`
	Digest          string `json:"digest"` // see Digester
	// Time must be read after the state was captured, so that the state has no write that was sent later.
	Time Millis `json:"time"`
	// Entry names a recent raft entry, so that a member can recognize the position as its own even after the
	// revision has been compacted. It is zero if the writer could not read such an entry.
	Entry EntryID `json:"entry,omitzero"`
}

// maxRevision is the highest revision that a file may mention. No cluster gets near it, and it leaves room for a
// restore to start at a higher revision without an overflow.
const maxRevision = 1 << 62

// checkRevisions rejects a decoded header or segment that mentions a revision above maxRevision.
func checkRevisions(header any) error {
	var highest int64
	var positions []Position
	switch h := header.(type) {
	case *Description:
		highest = h.BranchRevision
	case *Heartbeat:
		positions = []Position{h.Tip, h.LogSince}
	case *Manifest:
		positions = []Position{h.Position}
	case *Log:
		positions = []Position{h.From, h.To}
	case *Segment:
		positions = []Position{h.From, h.To}
		for _, m := range h.Marks {
			highest = max(highest, m.Revision)
		}
	}
	for _, p := range positions {
		highest = max(highest, p.Revision, p.CompactRevision)
	}
	if highest > maxRevision {
		return fmt.Errorf("it mentions revision %d, which exceeds the limit of %d", highest, int64(maxRevision))
	}
	return nil
}

// EntryID identifies a raft entry across copies of a cluster. Copies reuse indexes and terms, but not request IDs.
type EntryID struct {
	Index   base.Index `json:"index"`
	Term    base.Term  `json:"term"`
	Request uint64     `json:"request"`
}

// Millis is a time in milliseconds since the Unix epoch.
type Millis int64

// MillisOf converts a time. It rounds up, so that a state is never dated before one of its writes.
func MillisOf(t time.Time) Millis { return Millis(t.Add(time.Millisecond - 1).UnixMilli()) }

// Time returns m as a time in UTC.
func (m Millis) Time() time.Time { return time.UnixMilli(int64(m)).UTC() }

// String formats m like FormatTime.
func (m Millis) String() string { return FormatTime(m.Time()) }

// FormatTime formats a time in a form that ParseTime accepts and that needs no quoting in a shell.
func FormatTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

// ParseTime parses a time in RFC 3339 format, or in one of the forms that etcdctl and etcdutl print. The time
// zone is required, because a guess could be wrong by hours.
func ParseTime(text string) (time.Time, error) {
	layouts := []string{time.RFC3339, "2006-01-02 15:04:05Z07:00", "2006-01-02 15:04:05 UTC", "2006-01-02 15:04 UTC"}
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a time such as 2026-12-18T20:00:00Z or 2026-12-18T21:00:00+01:00", text)
}
