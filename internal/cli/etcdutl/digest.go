package etcdutl

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"keelson/internal/storage/etcddb"
)

// checkWhole verifies the length and the digest of a snapshot. A plain copy of an etcd database has no digest,
// which only causes a warning.
func (u *utl) checkWhole(ctx context.Context, file string) error {
	info, err := u.FS.Stat(file)
	switch {
	case err != nil:
		return err
	case etcddb.HasDigest(info.Size):
		return u.checkDigest(ctx, file)
	case !etcddb.HasWholePages(info.Size):
		return fmt.Errorf(
			"%w: %d bytes is not a valid length for a snapshot: the file was truncated or extended",
			etcddb.ErrFormat,
			info.Size,
		)
	}
	u.logger().Warn("the file has no digest, which is normal for a copy of a member's database; "+
		"corruption cannot be detected, and restoring it requires --skip-hash-check", zap.String("path", file))
	return nil
}

// checkDigest verifies the SHA-256 digest at the end of a snapshot. A mismatch is reported as an error that
// wraps etcddb.ErrFormat.
func (u *utl) checkDigest(ctx context.Context, file string) (err error) {
	f, err := u.FS.Open(file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return err
	}
	size -= etcddb.DigestBytes
	want := make([]byte, etcddb.DigestBytes)
	if n, err := f.ReadAt(want, size); n < len(want) {
		return err
	}
	sum := sha256.New()
	buf := make([]byte, readBytes)
	for off := int64(0); off < size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		b := buf[:min(int64(len(buf)), size-off)]
		if n, err := f.ReadAt(b, off); n < len(b) {
			return err
		}
		sum.Write(b)
		off += int64(len(b))
	}
	if got := sum.Sum(nil); string(got) != string(want) {
		return &digestError{want, got}
	}
	return nil
}

// readBytes is the number of bytes to read at a time.
const readBytes = 1 << 20

// digestError is the error for a wrong digest. The text starts like etcd's.
type digestError struct{ want, got []byte }

func (e *digestError) Error() string {
	return fmt.Sprintf(
		"expected sha256 %x, got %x: the snapshot was changed after it was saved; use another one",
		e.want,
		e.got,
	)
}

func (e *digestError) Unwrap() error { return etcddb.ErrFormat }
