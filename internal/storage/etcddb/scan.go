package etcddb

import (
	"errors"
	"fmt"

	"keelson/internal/base/vfs"
)

// Scan yields every entry of every bucket, with buckets and keys in ascending order. The start callback is
// called before the entries of each bucket, even if the bucket is empty. The bytes are valid until the
// callback returns. An error from either callback ends the scan.
//
// It returns the size of the database: all used and free pages, without the digest of a
// snapshot file and without space that etcd has preallocated. Like Read it checks everything:
// errors in the tree wrap ErrFormat.
func Scan(
	fsys vfs.FS,
	name string,
	start func(bucket string) error,
	entry func(key, value []byte) error,
) (size int64, err error) {
	f, err := fsys.Open(name)
	if err != nil {
		return 0, err
	}
	size, err = scan(f, start, entry)
	return size, errors.Join(err, f.Close())
}

func scan(f vfs.File, start func(string) error, entryOf func(key, value []byte) error) (int64, error) {
	size, err := databaseBytes(f)
	if err != nil {
		return 0, err
	}
	b, err := openBolt(f, size)
	if err != nil {
		return 0, err
	}
	err = b.tree(b.root, func(e entry) (bool, error) {
		if e.flags&bucketFlag == 0 {
			return false, broken("%q is no bucket", clip(e.key))
		}
		if err := start(string(e.key)); err != nil {
			return false, err
		}
		return true, b.bucket(e.value, func(e entry) (bool, error) { return true, entryOf(e.key, e.value) })
	})
	return int64(b.pages) * b.pageSize, err
}

// databaseBytes returns the length of the database without the digest.
func databaseBytes(f vfs.File) (int64, error) {
	size, err := f.Size()
	if err == nil && HasDigest(size) {
		size -= DigestBytes
	}
	return size, err
}

// DigestBytes is the length of the SHA-256 after the database in a snapshot file.
const DigestBytes = 32

// minPageBytes is the smallest page size. The length of every database is a multiple of it.
const minPageBytes = 512

// HasDigest reports whether a file of this length ends with a digest.
func HasDigest(size int64) bool { return size%minPageBytes == DigestBytes }

// HasWholePages reports whether a file of this length can be a database without a digest.
func HasWholePages(size int64) bool { return size%minPageBytes == 0 }

// KeyBucket is the name of the bucket with the records.
const KeyBucket = "key"

// ErrNoDatabase means that the file does not start like a database.
var ErrNoDatabase = fmt.Errorf("%w: it has no intact meta page", ErrFormat)
