package checkpointer

import (
	"encoding/binary"
	"hash/crc32"

	"keelson/internal/storage/checkpoint"
)

// SectionHistory is the checkpoint section that says from which revision the revision log has every change,
// including compacted ones. The records themselves cannot show that, because the last record of a transaction leaves
// no hole when it is removed.
//
// The section holds the revision and a checksum of the log's manifest. The checksum voids the section when a tool
// rewrites the log and keeps the sections that it does not know.
const SectionHistory = "history"

// addHistory adds SectionHistory to a checkpoint whose Log is set.
func addHistory(ck *checkpoint.Checkpoint, from int64) {
	data := binary.LittleEndian.AppendUint64(nil, uint64(from))
	data = binary.LittleEndian.AppendUint32(data, crc32.ChecksumIEEE(ck.Log))
	ck.Sections = append(ck.Sections, checkpoint.Section{Name: SectionHistory, Data: data})
}

// HistoryOf returns the revision from which the checkpoint's revision log has every change, or 0 if that is unknown.
func HistoryOf(ck *checkpoint.Checkpoint) int64 {
	data, _ := ck.Section(SectionHistory)
	if len(data) != 12 || binary.LittleEndian.Uint32(data[8:]) != crc32.ChecksumIEEE(ck.Log) {
		return 0
	}
	return int64(binary.LittleEndian.Uint64(data))
}
