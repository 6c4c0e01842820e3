package backup

import (
	"context"
	"io"

	"keelson/internal/base/wire"
)

// ScanKeys passes the revision and the key of each put and delete in a log file to the visit function, in order.
// Unlike a State, a log file still has the changes that were compacted later. The key is valid until visit returns.
// If ScanKeys fails, the caller must discard what it has seen.
func (r *Repository) ScanKeys(ctx context.Context, l *Log, visit func(revision int64, key []byte)) error {
	return r.readSegments(ctx, l, func(s Segment, payload io.Reader) error {
		_, err := r.readPayload(s, payload, func(it item, kv *wire.KeyValueView) error {
			visit(it.rev.Main, kv.Key)
			return nil
		})
		return err
	})
}
