package encryption

import (
	"fmt"
	"sync"
)

// DataKeyBytes is the length of a data key.
const DataKeyBytes = 32

// DataKey is a key that a member generated to encrypt its files. Keys are numbered from 1 upward.
type DataKey struct {
	Number uint32
	Secret [DataKeyBytes]byte
}

// Keys holds the data keys of a member. It is safe for concurrent use. All methods except Set and
// SetStrict work on a nil *Keys.
type Keys struct {
	mu      sync.RWMutex
	keys    map[uint32]*DataKey
	current uint32 // number of the key for new files, or 0 for plaintext
	oldest  uint32
	keyring []byte
	strict  bool
}

// Set replaces the keys. New files use key number current, or are plaintext if current == 0.
// Plaintext files and files with a key number < oldest become outdated. FS stores
// the keyring text unencrypted in its files, which is safe because the keys in it are wrapped. Set retains
// both slices.
func (k *Keys) Set(keys []DataKey, current, oldest uint32, keyring []byte) {
	byNumber := make(map[uint32]*DataKey, len(keys))
	for i := range keys {
		byNumber[keys[i].Number] = &keys[i]
	}
	if current != 0 && byNumber[current] == nil {
		panic(fmt.Sprintf("encryption: data key %d is not there", current))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.keys, k.current, k.oldest, k.keyring = byNumber, current, oldest, keyring
}

// SetStrict sets whether plaintext files are rejected.
func (k *Keys) SetStrict(strict bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.strict = strict
}

// Strict reports whether the data directory is fully encrypted. Anyone who can write to the disk can
// forge a plaintext file, so readers must then reject such files with ErrPlaintext.
func (k *Keys) Strict() bool {
	if k == nil {
		return false
	}
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.strict
}

// Current returns the number of the data key for new files, or 0 if new files are plaintext.
func (k *Keys) Current() uint32 {
	if k == nil {
		return 0
	}
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.current
}

// Keyring returns the keyring text that FS stores in new files, or nil if new files are plaintext.
func (k *Keys) Keyring() []byte {
	if key, keyring := k.forNewFile(); key != nil {
		return keyring
	}
	return nil
}

// Enabled reports whether new files are encrypted.
func (k *Keys) Enabled() bool {
	key, _ := k.forNewFile()
	return key != nil
}

// Outdated reports whether a file encrypted under the given data key should be rewritten. Number 0
// stands for plaintext.
func (k *Keys) Outdated(number uint32) bool {
	if k == nil {
		return number != 0
	}
	k.mu.RLock()
	defer k.mu.RUnlock()
	if k.current == 0 {
		return number != 0
	}
	return number < k.oldest || number == 0
}

// forNewFile returns the key for a new file, which is nil for plaintext, and the text of the keyring.
func (k *Keys) forNewFile() (*DataKey, []byte) {
	if k == nil {
		return nil, nil
	}
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.keys[k.current], k.keyring
}

// find returns a data key, or a *MissingKeyError.
func (k *Keys) find(number uint32) (*DataKey, error) {
	if k == nil {
		return nil, &MissingKeyError{Number: number}
	}
	k.mu.RLock()
	defer k.mu.RUnlock()
	if key := k.keys[number]; key != nil {
		return key, nil
	}
	return nil, &MissingKeyError{Number: number, Known: len(k.keys) > 0}
}
