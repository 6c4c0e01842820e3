package backup

import (
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
)

// ErrKeyNeeded means that the backups are signed and encrypted, but the Repository has no key that can read them.
var ErrKeyNeeded = errors.New("the backups are encrypted; pass the restore key with --identity")

// maxWindowBytes limits the memory that decompression uses. The encoder's window is much smaller.
const maxWindowBytes = 32 << 20

// encode compresses the output of the write function, encrypts it unless k is nil, and writes it to out.
func (k *Key) encode(out io.Writer, write func(io.Writer) error) error {
	var encrypter io.WriteCloser
	if k != nil {
		var err error
		encrypter, err = age.Encrypt(out, k.recipients...)
		if err != nil {
			return err
		}
		out = encrypter
	}
	compressor, err := zstd.NewWriter(out,
		zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true), zstd.WithZeroFrames(true))
	if err != nil {
		return err
	}
	if err := write(compressor); err != nil {
		return err
	}
	if err := compressor.Close(); err != nil || encrypter == nil {
		return err
	}
	return encrypter.Close()
}

// decode reverses encode and passes the plaintext to the read function.
func (k *Key) decode(in io.Reader, read func(io.Reader) error) error {
	if k != nil {
		if len(k.identities) == 0 {
			return callerError{ErrKeyNeeded}
		}
		plaintext, err := age.Decrypt(in, k.identities...)
		if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
			return errors.New("it is encrypted for a key that is not in the --identity file")
		}
		if err != nil {
			return fmt.Errorf("it cannot be decrypted: %w", err)
		}
		in = plaintext
	}
	d, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindowBytes))
	if err != nil {
		return err
	}
	defer d.Close()
	return read(d)
}
