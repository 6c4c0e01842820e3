package encryption

import (
	"errors"
	"fmt"
)

// ErrWrongKey means that the file is not damaged, but was encrypted under another data key with
// the same number: it belongs to another member, or to an earlier data directory of this one.
var ErrWrongKey = errors.New(
	"the file was encrypted under another key: it belongs to another member, " +
		"or to an older copy of this directory; " + hint,
)

// hint describes what an operator can do if the keyring and a file do not belong together.
const hint = "bring back the keyring and the files that this member used last; " +
	"if they are gone, remove this member from the cluster " +
	"and add it again with an empty data directory, or restore a snapshot if it is the only one"

// ErrChanged means that the ciphertext fails authentication although its checksum is correct,
// which indicates deliberate tampering.
var ErrChanged = errors.New("the encrypted bytes were changed or exchanged")

// ErrPlaintext means that a file in a fully encrypted data directory is not encrypted; see Keys.Strict.
// It counts as damage, because a flipped bit in a header looks the same and the remedies are the same.
var ErrPlaintext error = &FormatError{
	Reason: "the file is not encrypted although the data directory is fully encrypted, so it is forged or damaged " +
		"(find out who can write to the disk, and move the file away if someone has added it)",
	Damaged: true,
}

// MissingKeyError means that a file needs a data key that is not available.
type MissingKeyError struct {
	Number uint32
	Known  bool // there are other data keys
}

func (e *MissingKeyError) Error() string {
	if e.Known {
		return fmt.Sprintf(
			"the file is encrypted under data key %d, which is not in the keyring: "+
				"the keyring is of another member, or older than the file; "+hint,
			e.Number,
		)
	}
	return fmt.Sprintf("the file is encrypted under data key %d, and there is no keyring; "+hint, e.Number)
}

// FormatError means that a file is damaged, or was encrypted by a release with another format.
type FormatError struct {
	Reason  string
	Damaged bool // a checksum is wrong
}

func (e *FormatError) Error() string { return e.Reason }

// IsKeyError reports whether err is a *MissingKeyError or ErrWrongKey. In both cases the problem is the key
// rather than the file, which can be read with the right key.
func IsKeyError(err error) bool {
	var missing *MissingKeyError
	return errors.As(err, &missing) || errors.Is(err, ErrWrongKey)
}
