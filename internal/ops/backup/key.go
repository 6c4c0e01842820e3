package backup

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"

	"keelson/internal/base/safetext"
	"keelson/internal/base/vfs"
)

// Key is the content of a member key file or a restore key file. A member key encrypts and signs, a restore key
// decrypts, and both verify signatures. A nil *Key stands for a repository in plaintext, whose objects have
// checksums instead of signatures.
type Key struct {
	recipients []age.Recipient
	signer     ed25519.PrivateKey
	identities []age.Identity
	verifiers  []ed25519.PublicKey // includes the keys from before each rotation
	// digestKey keys the digests, which are stored in plaintext. It survives rotations, so that chains continue.
	digestKey []byte
}

// These prefixes mark the lines that age does not know. Those that occur in a restore key file are written as
// comments, so that the age program accepts the file.
const (
	signerPrefix   = "keelson-signing-key:"
	verifierPrefix = "# keelson-verification-key:"
	digestPrefix   = "# keelson-digest-key:"
)

const (
	digestKeyBytes  = 32
	maxKeyFileBytes = 1 << 20
)

// GenerateKeys returns the contents of a new member key file and of the matching restore key file. To rotate
// keys, pass the restore key that is in use as previous; the new files can then still read the old backups.
// Otherwise pass nil.
func GenerateKeys(previous *Key) (member, restore []byte, err error) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, nil, err
	}
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	all := Key{identities: []age.Identity{identity}, verifiers: []ed25519.PublicKey{public}}
	all.digestKey = make([]byte, digestKeyBytes)
	_, _ = rand.Read(all.digestKey) // It never fails.
	if previous != nil {
		all.digestKey = previous.digestKey
		all.identities = append(all.identities, previous.identities...)
		all.verifiers = append(all.verifiers, previous.verifiers...)
	}
	common := fmt.Appendln(nil, digestPrefix, base64.StdEncoding.EncodeToString(all.digestKey))
	for _, v := range all.verifiers {
		common = fmt.Appendln(common, verifierPrefix, base64.StdEncoding.EncodeToString(v))
	}

	member = fmt.Appendln(member, "# Keelson member key, for --backup-key. It signs backups but cannot decrypt them.")
	member = append(member, common...)
	member = fmt.Appendln(member, signerPrefix, base64.StdEncoding.EncodeToString(private.Seed()))
	member = fmt.Appendln(member, identity.Recipient())

	restore = fmt.Appendln(restore, "# Keelson restore key, for --identity. The backups are useless without it.")
	restore = append(restore, common...)
	for _, id := range all.identities {
		restore = fmt.Appendln(restore, id)
	}
	return member, restore, nil
}

// ReadMemberKey reads a member key file. Errors never quote its content.
func ReadMemberKey(fsys vfs.FS, name string) (*Key, error) {
	text, err := readKeyFile(fsys, name)
	if err != nil {
		return nil, err
	}
	k, err := parseKey(text, name)
	switch {
	case err != nil:
		return nil, err
	case len(k.identities) > 0:
		return nil, fmt.Errorf("%s can decrypt backups and does not belong on a member; "+
			"use the member key from `etcdutl backup keygen`", name)
	case k.signer == nil || len(k.recipients) == 0 || k.digestKey == nil:
		return nil, fmt.Errorf("%s is not a member key; create one with `etcdutl backup keygen`", name)
	}
	k.verifiers = append(k.verifiers, k.signer.Public().(ed25519.PublicKey))
	return k, nil
}

// ReadRestoreKey reads a restore key file. Errors never quote its content.
func ReadRestoreKey(fsys vfs.FS, name string) (*Key, error) {
	text, err := readKeyFile(fsys, name)
	if err != nil {
		return nil, err
	}
	return parseRestoreKey(text, name)
}

// ParseRestoreKey parses the content of a restore key file. Errors never quote the content.
func ParseRestoreKey(content []byte) (*Key, error) {
	if len(content) > maxKeyFileBytes {
		return nil, fmt.Errorf("the key has %d bytes, which is too long for a restore key", len(content))
	}
	return parseRestoreKey(content, "the key")
}

// parseRestoreKey is like ParseRestoreKey, but its errors refer to the key by the given name.
func parseRestoreKey(text []byte, name string) (*Key, error) {
	k, err := parseKey(text, name)
	switch {
	case err != nil:
		return nil, err
	case k.signer != nil:
		return nil, fmt.Errorf("%s is a member key, which cannot decrypt backups; use the restore key", name)
	case len(k.identities) == 0 || len(k.verifiers) == 0 || k.digestKey == nil:
		return nil, fmt.Errorf("%s is not a restore key from `etcdutl backup keygen`", name)
	}
	return k, nil
}

func readKeyFile(fsys vfs.FS, name string) ([]byte, error) {
	text, err := vfs.ReadFile(fsys, name, maxKeyFileBytes)
	if err != nil && safetext.HideSecrets(name) != name {
		return nil, errors.New("a key was given in place of a file name; give the name of the key file instead")
	}
	return text, err
}

func parseKey(text []byte, name string) (*Key, error) {
	k := &Key{}
	for i, line := range bytes.Split(text, []byte("\n")) {
		if err := k.parseLine(strings.TrimSpace(string(line))); err != nil {
			// The parser's error might quote a secret.
			return nil, fmt.Errorf("%s: line %d does not belong in a file from `etcdutl backup keygen`", name, i+1)
		}
	}
	return k, nil
}

func (k *Key) parseLine(line string) error {
	switch {
	case strings.HasPrefix(line, verifierPrefix):
		b, err := decodeKey(line[len(verifierPrefix):], ed25519.PublicKeySize)
		if err != nil {
			return err
		}
		k.verifiers = append(k.verifiers, b)
	case strings.HasPrefix(line, digestPrefix):
		b, err := decodeKey(line[len(digestPrefix):], digestKeyBytes)
		if err != nil {
			return err
		}
		k.digestKey = b
	case line == "" || line[0] == '#':
	case strings.HasPrefix(line, signerPrefix):
		seed, err := decodeKey(line[len(signerPrefix):], ed25519.SeedSize)
		if err != nil {
			return err
		}
		if k.signer != nil {
			return errors.New("second signing key")
		}
		k.signer = ed25519.NewKeyFromSeed(seed)
	case strings.HasPrefix(line, "age1"):
		recipient, err := age.ParseX25519Recipient(line)
		if err != nil {
			return err
		}
		k.recipients = append(k.recipients, recipient)
	default:
		identity, err := age.ParseX25519Identity(line)
		if err != nil {
			return err
		}
		k.identities = append(k.identities, identity)
	}
	return nil
}

func decodeKey(text string, size int) ([]byte, error) {
	b, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
	if err == nil && len(b) != size {
		err = errors.New("wrong length")
	}
	return b, err
}

// verify reports whether one of the key's public keys made the signature.
func (k *Key) verify(message, signature []byte) bool {
	for _, v := range k.verifiers {
		if ed25519.Verify(v, message, signature) {
			return true
		}
	}
	return false
}
