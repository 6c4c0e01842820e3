package encryption

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

// InfoBytes is the length of an Info, which describes the encryption of a file:
//
//	data key u32 | algorithm u32 | salt 24 | check 28 | crc u32      little endian
//
// The check field is the encryption of an empty plaintext, with the file header and the preceding fields as
// associated data. It distinguishes a wrong key from corruption. The crc field is the CRC-32C of that
// associated data followed by the check field.
const InfoBytes = 64

const (
	// Both algorithms are AES-256-GCM. See FileKey.Legacy for the difference.
	legacyAlgorithm = 1
	algorithm       = 2

	saltAt     = 8
	checkAt    = 32
	infoSumAt  = 60
	derivation = "keelson file" // HKDF's info
)

// Overhead is the number of bytes that encryption adds to a plaintext: a nonce and a tag.
const Overhead = 12 + 16

func checksum(parts ...[]byte) uint32 {
	var sum uint32
	for _, p := range parts {
		sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), p)
	}
	return sum
}

// FileKey encrypts and decrypts the records of one file. It is safe for concurrent use.
type FileKey struct {
	number uint32
	aead   cipher.AEAD
	legacy bool
}

// NewFile returns the key and the Info for a new file with the given header. The caller stores the Info in
// the file. Both results are nil if new files are not encrypted.
func (k *Keys) NewFile(header []byte) (*FileKey, []byte, error) {
	key, _ := k.forNewFile()
	if key == nil {
		return nil, nil, nil
	}
	return key.newFile(header)
}

func (d *DataKey) newFile(header []byte) (*FileKey, []byte, error) {
	info := make([]byte, InfoBytes)
	binary.LittleEndian.PutUint32(info, d.Number)
	binary.LittleEndian.PutUint32(info[4:], algorithm)
	_, _ = rand.Read(info[saltAt:checkAt]) // it never fails
	f, err := d.derive(info[saltAt:checkAt])
	if err != nil {
		return nil, nil, err
	}
	f.Encrypt(info[:checkAt], nil, append(header[:len(header):len(header)], info[:checkAt]...))
	binary.LittleEndian.PutUint32(info[infoSumAt:], checksum(header, info[:infoSumAt]))
	return f, info, nil
}

// OpenFile returns the key of a file from its header and Info. The error is a *FormatError, a
// *MissingKeyError or ErrWrongKey.
func (k *Keys) OpenFile(header, info []byte) (*FileKey, error) {
	number, err := DataKeyNumber(header, info)
	if err != nil {
		return nil, err
	}
	key, err := k.find(number)
	if err != nil {
		return nil, err
	}
	f, err := key.derive(info[saltAt:checkAt])
	if err != nil {
		return nil, err
	}
	if _, err := f.Decrypt(
		nil,
		info[checkAt:infoSumAt],
		append(header[:len(header):len(header)], info[:checkAt]...),
	); err != nil {
		return nil, ErrWrongKey
	}
	f.legacy = binary.LittleEndian.Uint32(info[4:]) == legacyAlgorithm
	return f, nil
}

// DataKeyNumber checks the Info of a file with this header and returns the number of its data
// key. It needs no key. The error is a *FormatError.
func DataKeyNumber(header, info []byte) (uint32, error) {
	switch {
	case len(info) != InfoBytes:
		return 0, &FormatError{Reason: "the file ends inside the description of its encryption", Damaged: true}
	case checksum(header, info[:infoSumAt]) != binary.LittleEndian.Uint32(info[infoSumAt:]):
		return 0, &FormatError{Reason: "the checksum of the description of the encryption does not match", Damaged: true}
	case !slices.Contains([]uint32{legacyAlgorithm, algorithm}, binary.LittleEndian.Uint32(info[4:])):
		return 0, &FormatError{
			Reason: fmt.Sprintf("encryption algorithm %d is not known to this release", binary.LittleEndian.Uint32(info[4:])),
		}
	case binary.LittleEndian.Uint32(info) == 0:
		return 0, &FormatError{Reason: "data key 0 does not exist"}
	}
	return binary.LittleEndian.Uint32(info), nil
}

func (d *DataKey) derive(salt []byte) (*FileKey, error) {
	secret, err := hkdf.Key(sha256.New, d.Secret[:], salt, derivation, DataKeyBytes)
	if err != nil {
		return nil, fmt.Errorf("derive the key of a file: %w", err)
	}
	block, err := aes.NewCipher(secret)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, err
	}
	return &FileKey{number: d.Number, aead: aead}, nil
}

// Number returns the number of the data key. It returns 0 for a nil *FileKey, which stands for plaintext.
func (f *FileKey) Number() uint32 {
	if f == nil {
		return 0
	}
	return f.number
}

// Legacy reports whether the file was written by a release that did not encrypt raft entries without data.
// The result is authenticated along with the Info.
func (f *FileKey) Legacy() bool { return f.legacy }

// Encrypt appends the ciphertext, which is Overhead bytes longer than text, to dst. Decrypt must be
// given the same associated data. text and dst must not overlap.
func (f *FileKey) Encrypt(dst, text, associated []byte) []byte {
	return f.aead.Seal(dst, nil, text, associated)
}

// Decrypt appends the plaintext to dst. It returns ErrChanged if authentication fails.
func (f *FileKey) Decrypt(dst, encrypted, associated []byte) ([]byte, error) {
	if len(encrypted) < Overhead {
		return dst, ErrChanged
	}
	out, err := f.aead.Open(dst, nil, encrypted, associated)
	if err != nil {
		return dst, ErrChanged
	}
	return out, nil
}
