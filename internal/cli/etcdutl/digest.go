package etcdutl

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"keelson/internal/storage/etcddb"
)

// checkWhole checks the length and the digest of a snapshot. A plain copy of etcd's database has no
// digest: that is a warning.
func (u *utl) checkWhole(ctx context.Context, file string) error {
	info, err := u.FS.Stat(file)
	switch {
	case err != nil:
		return err
	case etcddb.HasDigest(info.Size):
		return u.checkDigest(ctx, file)
	case !etcddb.HasWholePages(info.Size):
		return fmt.Errorf(
			"%w: %d bytes are the length of no snapshot: a part is missing or was added",
			etcddb.ErrFormat,
			info.Size,
		)
	}
	u.logger().Warn("the file has no digest, as a copy of a member's database has none: "+
		"a change of its content cannot be seen, and a restore needs --skip-hash-check", zap.String("path", file))
	return nil
}

// checkDigest compares the SHA-256 at the end of a snapshot with that of the bytes before it. If
// they differ the error wraps etcddb.ErrFormat.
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

// readBytes is the size of a read.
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
