package keyring

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"keelson/internal/base/clock"
	"keelson/internal/storage/encryption"
)

// keyLines holds the outer keys read from a file, an environment variable or a command. Each key has the form
// "ID:BASE64", and keys are separated by newlines or commas. The first key wraps data keys, and any of the keys
// can be used to unwrap them.
type keyLines []outerKey

type outerKey struct {
	id   string
	aead cipher.AEAD
}

// maxIDBytes limits the length of an outer key's ID, whether it comes from a key line or from a KMS.
const maxIDBytes = 1 << 10

// NewKeyLine makes a new outer key, "ID:BASE64" without a line end. The ID has the date and two
// random bytes.
func NewKeyLine(c clock.Clock, random io.Reader) (string, error) {
	var b [2 + encryption.DataKeyBytes]byte
	if _, err := io.ReadFull(random, b[:]); err != nil {
		return "", err
	}
	return fmt.Sprintf(
		"%s-%x:%s",
		c.Now().UTC().Format("2006-01-02"),
		b[:2],
		base64.StdEncoding.EncodeToString(b[2:]),
	), nil
}

// parseKeyLines parses key lines. Errors never quote the text, because it contains keys.
func parseKeyLines(text string) (keyLines, error) {
	var keys keyLines
	for i, line := range strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == ',' }) {
		id, encoded, _ := strings.Cut(strings.TrimSpace(line), ":")
		if id == "" && encoded == "" {
			continue
		}
		secret, err := base64.StdEncoding.DecodeString(encoded)
		if err != nil || id == "" || len(id) >= maxIDBytes || len(secret) != encryption.DataKeyBytes {
			return nil, fmt.Errorf(
				"key %d is not ID:BASE64 with %d bytes; `etcdutl encryption keygen` prints a new one",
				i+1,
				encryption.DataKeyBytes,
			)
		}
		if slices.ContainsFunc(keys, func(k outerKey) bool { return k.id == id }) {
			return nil, fmt.Errorf("two keys have the ID %q", id)
		}
		block, err := aes.NewCipher(secret)
		if err != nil {
			return nil, err
		}
		aead, err := cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return nil, err
		}
		keys = append(keys, outerKey{id, aead})
	}
	if len(keys) == 0 {
		return nil, errors.New("there is no key; `etcdutl encryption keygen` prints one")
	}
	return keys, nil
}

// associated is the associated data of a wrapped data key.
func associated(e Entry) []byte {
	return append(binary.LittleEndian.AppendUint32(nil, e.Number), e.Key...)
}

// current unwraps e instead of comparing IDs, so that it also detects a different key with the same ID.
func (k keyLines) current(e Entry) bool {
	_, err := k[:1].unwrap(context.Background(), e)
	return err == nil
}

func (k keyLines) wrap(_ context.Context, e *Entry, secret []byte) error {
	e.Key, e.Annotations = k[0].id, nil
	e.Wrapped = k[0].aead.Seal(nil, nil, secret, associated(*e))
	return nil
}

func (k keyLines) unwrap(_ context.Context, e Entry) ([]byte, error) {
	i := slices.IndexFunc(k, func(k outerKey) bool { return k.id == e.Key })
	if i < 0 {
		return nil, errors.New("that key is not there; add it after the first one, or name its source as well")
	}
	secret, err := k[i].aead.Open(nil, nil, e.Wrapped, associated(e))
	if err != nil {
		return nil, fmt.Errorf(
			"it has another key with this ID, or data key %d in the keyring is damaged; "+
				"in that case move the keyring away, then the copy in the newest checkpoint is used",
			e.Number,
		)
	}
	return secret, nil
}
