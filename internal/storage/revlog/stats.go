package revlog

import "unsafe"

// Stats is the size of the log.
type Stats struct {
	Bytes       int64 // total length of the segments, without preallocated space
	LiveBytes   int64 // Bytes without the dead records
	Segments    int
	Records     int64
	DeadRecords int64
}

// MemoryBytes returns approximately how much memory the position tables of the records use.
func (s Stats) MemoryBytes() int64 { return s.Records * int64(unsafe.Sizeof(position{})) }

// Stats returns the sizes at the last Publish, Capture or Rotate.
func (l *Log) Stats() Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	st := Stats{
		Bytes:       l.reported.bytes.Load(),
		Records:     l.reported.records.Load(),
		Segments:    len(l.mu.set.sealed) + 1,
		DeadRecords: l.mu.activeDead.count,
	}
	st.LiveBytes = st.Bytes - l.mu.activeDead.bytes
	for _, g := range l.mu.set.sealed {
		st.Bytes += g.info.Bytes
		st.LiveBytes += g.info.Bytes - g.dead.bytes
		st.Records += g.info.Records
		st.DeadRecords += g.dead.count
	}
	return st
}
