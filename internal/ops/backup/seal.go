package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"keelson/internal/base/vfs"
)

// Recipients lists the age public keys for which all objects are encrypted. If it is nil, nothing is encrypted.
type Recipients []age.Recipient

// maxKeyFileBytes limits a file with age keys.
const maxKeyFileBytes = 1 << 20

// ReadRecipients reads a file with one public key ("age1...") a line. Empty lines and those that
// start with # are ignored. A file without a key is an error.
func ReadRecipients(fsys vfs.FS, name string) (Recipients, error) {
	f, err := openText(fsys, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	keys, err := age.ParseRecipients(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return keys, nil
}

// ReadIdentities reads a file with age's private keys, as age-keygen writes it.
func ReadIdentities(fsys vfs.FS, name string) ([]age.Identity, error) {
	f, err := openText(fsys, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	keys, err := age.ParseIdentities(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return keys, nil
}

func openText(fsys vfs.FS, name string) (io.ReadCloser, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	return &fileReader{io.NewSectionReader(f, 0, maxKeyFileBytes), f}, nil
}

// suffix returns the end of the names of sealed objects.
func (r Recipients) suffix() string {
	if len(r) == 0 {
		return ""
	}
	return ageSuffix
}

// stored describes a stored object.
type stored struct {
	bytes  int64
	sha256 string
}

// seal compresses, encrypts and stores the output of the write function. If that fails, no object is created.
func (r Recipients) seal(ctx context.Context, s Store, name string, write func(io.Writer) error) (stored, error) {
	return upload(ctx, s, name, func(w io.Writer) error { return r.sealTo(w, write) })
}

// upload stores the output of the write function. If that fails, no object is created.
func upload(ctx context.Context, s Store, name string, write func(io.Writer) error) (stored, error) {
	reader, writer := io.Pipe()
	sum := sha256.New()
	done := make(chan error, 1)
	var size int64
	go func() {
		n, err := s.Put(ctx, name, reader)
		size = n
		_ = reader.CloseWithError(errStopped) // ends the writer
		done <- err
	}()
	err := write(io.MultiWriter(writer, sum))
	if err != nil {
		// Do not wrap err, because an io.EOF would make the truncated object look complete.
		_ = writer.CloseWithError(fmt.Errorf("%s was not written: %v", name, err))
	} else {
		_ = writer.Close() // returns nil
	}
	if failed := <-done; failed != nil && (err == nil || errors.Is(err, errStopped)) {
		err = failed
	}
	return stored{size, hex.EncodeToString(sum.Sum(nil))}, err
}

// errStopped is what a writer gets after the store has failed.
var errStopped = errors.New("the store stopped accepting data")

func (r Recipients) sealTo(w io.Writer, write func(io.Writer) error) error {
	var sealed io.WriteCloser
	if len(r) > 0 {
		var err error
		if sealed, err = age.Encrypt(w, r...); err != nil {
			return err
		}
		w = sealed
	}
	packed, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return err
	}
	if err := write(packed); err != nil {
		return err
	}
	if err := packed.Close(); err != nil || sealed == nil {
		return err
	}
	return sealed.Close()
}

// maxWindowBytes limits the memory used to decompress an object. It matches the limit of `zstd -d`.
const maxWindowBytes = 128 << 20

// unseal returns the plaintext of a sealed object. Any damage is reported as an error before the
// reader reaches EOF. Closing the returned reader frees memory, but does not close the underlying reader.
func unseal(in io.Reader, name string, ids []age.Identity) (io.ReadCloser, error) {
	if isEncrypted(name) {
		if len(ids) == 0 {
			return nil, errUse{errors.New("the backups are encrypted: a private key is needed (--identity)")}
		}
		text, err := age.Decrypt(in, ids...)
		if other := new(age.NoIdentityMatchError); errors.As(err, &other) {
			return nil, errUse{fmt.Errorf("%s is encrypted for other keys than those in --identity", name)}
		}
		if err != nil {
			return nil, err
		}
		in = text
	}
	d, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindowBytes))
	if err != nil {
		return nil, err
	}
	return d.IOReadCloser(), nil
}

type fileReader struct {
	io.Reader
	io.Closer
}
