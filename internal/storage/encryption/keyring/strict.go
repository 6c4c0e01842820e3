package keyring

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"
)

// A keyring is strict once its data directory is fully encrypted. That fact is wrapped together with
// each data key, so whoever wants the member to decrypt a file must also let it see the fact. A separate
// marker would not do, because it could be deleted.

// ringID is a random value that all data keys of a strict keyring share. Without it, an attacker could
// add the data key of another directory under the same outer key, along with files from that directory.
type ringID [16]byte

const editedHint = "the keyring was edited, so find out who can write to the disk; " +
	"then move the keyring away to use the copy in the newest checkpoint"

// IsStrict reports whether the entries belong to a strict keyring. Only Open and Unlock can tell
// whether the entries are authentic.
func IsStrict(entries []Entry) bool {
	return slices.ContainsFunc(entries, func(e Entry) bool { return e.Strict })
}

// MakeStrict records that the data directory is fully encrypted, so that plaintext files are rejected
// from now on. The caller must have durably deleted all such files.
//
// MakeStrict also rotates the data key. Earlier copies of the keyring are not strict, and they are
// useless to an attacker only when no file needs their data keys.
func (r *Ring) MakeStrict(ctx context.Context) error { return r.update(ctx, makeStrict) }

// setStrict changes the data keys that are not in the given state yet, and marks them for wrapping.
func setStrict(data []dataKey, strict bool) {
	var id ringID
	if strict {
		_, _ = rand.Read(id[:]) // it never fails
	}
	for i := range data {
		if k := &data[i]; k.Strict != strict {
			k.Strict, k.ringID, k.stale = strict, id, true
		}
	}
}

// payload returns the bytes that the outer key wraps. A KMS takes no associated data, so whatever must
// be authentic has to be among them.
func (k *dataKey) payload() []byte {
	if k.Strict {
		return slices.Concat(k.ringID[:], k.secret[:])
	}
	return k.secret[:]
}

// setPayload is the inverse of payload. It returns an error if b contradicts k.Strict.
func (k *dataKey) setPayload(b []byte) error {
	if want := len(k.payload()); len(b) != want {
		return fmt.Errorf("data key %d has %d bytes instead of %d; %s", k.Number, len(b), want, editedHint)
	}
	if k.Strict {
		b = b[copy(k.ringID[:], b):]
	}
	copy(k.secret[:], b)
	return nil
}

// checkStrict handles a member that has data and a key, but no strict keyring. That is normal while
// encryption is being enabled. It is also what an attacker gets by replacing the whole directory, and
// nothing on the disk can tell the two apart, so only the operator can rule it out.
func (o *Options) checkStrict(entries []Entry) error {
	if IsStrict(entries) || o.Sources.Plain || len(o.Sources.list) == 0 {
		return nil
	}
	if o.Sources.Strict {
		return errors.New(`the data directory is not fully encrypted, but --encryption-key begins with "strict"; ` +
			`if you are enabling encryption, leave "strict" out until the state is "encrypted"; ` +
			"otherwise someone has replaced the files, so find out who can write to the disk and replace this member")
	}
	o.Logger.Warn("the data directory is not fully encrypted yet, so plaintext files in it are trusted; "+
		"this is expected only while you enable encryption, and otherwise means that someone has replaced the files",
		zap.String("directory", o.Member))
	return nil
}
