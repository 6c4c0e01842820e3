package mvcc

import (
	"encoding/binary"
	"errors"
	"fmt"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/storage/revlog"
)

// keyOf returns the key of a payload. The key is field 1 and comes first, but is omitted if it is empty.
func keyOf(payload []byte) []byte {
	if len(payload) == 0 || payload[0] != keyTag {
		return nil
	}
	n, width := binary.Uvarint(payload[1:])
	if width <= 0 || n > uint64(len(payload)-1-width) {
		return nil
	}
	from := 1 + width
	to := from + int(n)
	return payload[from:to:to]
}

// keyTag is the protobuf tag of KeyValue.key: field 1, length-delimited.
const keyTag = 1<<3 | 2

// parse decodes a payload. The payload has passed its checksum, so an error indicates a bug in the writer.
func parse(rev base.Revision, payload []byte) (kv wire.KeyValueView, err error) {
	if err := kv.UnmarshalWire(payload); err != nil {
		return kv, fmt.Errorf("mvcc: the record at revision %v is not a valid KeyValue: %w", rev, err)
	}
	return kv, nil
}

// readError adds the revision to err. errors.As still finds a *revlog.CorruptError.
func readError(rev base.Revision, err error) error {
	if errors.Is(err, revlog.ErrNotFound) {
		return fmt.Errorf("mvcc: revision %v is in the index but not in the revision log: %w", rev, err)
	}
	return fmt.Errorf("mvcc: read revision %v: %w", rev, err)
}
