package keyring

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path"
	"slices"
	"time"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// Entry is one line of the keyring: a wrapped data key. It contains no secrets.
type Entry struct {
	Number  uint32    `json:"number"`
	Created time.Time `json:"created"`
	Source  string    `json:"source"` // file, env, command or kms
	Key     string    `json:"key"`    // ID of the outer key
	Wrapped []byte    `json:"wrapped"`
	// Annotations are the annotations that the KMS plugin returned.
	Annotations map[string][]byte `json:"annotations,omitempty"`
	// Rewrite means that files under older data keys are outdated.
	Rewrite bool `json:"rewrite,omitempty"`
	// Strict means that the data directory is fully encrypted, so plaintext files are rejected. Wrapped
	// authenticates this field; see dataKey.payload.
	Strict bool `json:"strict,omitempty"`
	// Sum is the CRC-32C (Castagnoli) of the line with this field omitted. It is only set in the file.
	Sum uint32 `json:"sum,omitempty"`
}

// line encodes an entry as one line.
func (e Entry) line() []byte {
	e.Sum = 0
	e.Sum = crc32.Checksum(e.json(), crc32.MakeTable(crc32.Castagnoli))
	return append(e.json(), '\n')
}

func (e Entry) json() []byte {
	text, err := json.Marshal(e)
	if err != nil {
		panic(err) // every Entry can be encoded
	}
	return text
}

const (
	// FileName is the keyring's name in the directory of the member.
	FileName = "keyring"
	// maxFileBytes limits the keyring. Package encryption reads no larger copy.
	maxFileBytes = 1 << 20
)

// Describe returns the keyring of a member, oldest data key first. It needs no key, writes nothing,
// and returns nil for a member that is not encrypted.
func Describe(fsys vfs.FS, memberDir string) ([]Entry, error) {
	entries, _, err := read(fsys, memberDir)
	return entries, err
}

// read returns the keyring. If the file is missing, it returns the copy in the newest encrypted
// checkpoint, and the name of that checkpoint. A damaged file is an error: the copy may be older, so
// the operator decides.
func read(fsys vfs.FS, memberDir string) (entries []Entry, copyIn string, err error) {
	name := path.Join(memberDir, FileName)
	text, err := vfs.ReadFile(fsys, name, maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return readCopy(fsys, path.Join(memberDir, "snap"))
	}
	if err != nil {
		return nil, "", err
	}
	if entries, err = decode(text); err != nil {
		return nil, "", fmt.Errorf(
			"%s is damaged: %w; move the keyring away, then the copy in the newest checkpoint is used",
			name,
			err,
		)
	}
	return entries, "", nil
}

func readCopy(fsys vfs.FS, dir string) ([]Entry, string, error) {
	names, err := fsys.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, "", err
	}
	for _, name := range slices.Backward(names) { // the names of checkpoints sort by age
		if path.Ext(name) != ".ckpt" {
			continue
		}
		name = path.Join(dir, name)
		_, text, err := encryption.ReadKeyring(fsys, name)
		var damaged *encryption.FormatError
		if errors.As(err, &damaged) || err == nil && text == nil {
			continue
		}
		var entries []Entry
		if err == nil {
			entries, err = decode(text)
		}
		return entries, name, err
	}
	return nil, "", nil
}

// write atomically replaces the keyring file, or removes it if there are no entries.
func write(fsys vfs.FS, memberDir string, entries []Entry) error {
	name := path.Join(memberDir, FileName)
	if len(entries) == 0 {
		return errors.Join(fsys.Remove(name), fsys.SyncDir(memberDir))
	}
	text := encode(entries)
	if len(text) > maxFileBytes {
		return fmt.Errorf("%s would have %d bytes, at most %d are allowed", name, len(text), maxFileBytes)
	}
	f, err := fsys.Create(name + ".tmp")
	if err != nil {
		return err
	}
	_, err = f.WriteAt(text, 0)
	return vfs.Replace(fsys, f, name, err)
}

// encode returns one JSON object per line.
func encode(entries []Entry) []byte {
	var text []byte
	for _, e := range entries {
		text = append(text, e.line()...)
	}
	return text
}

func decode(text []byte) ([]Entry, error) {
	var entries []Entry
	var last uint32
	for line := range bytes.Lines(text) {
		var e Entry
		if err := json.Unmarshal(line, &e); err != nil {
			return nil, fmt.Errorf("line %d: %w", len(entries)+1, err)
		}
		if !bytes.Equal(line, e.line()) {
			return nil, fmt.Errorf("line %d: checksum does not match", len(entries)+1)
		}
		e.Sum = 0
		if e.Number <= last || len(e.Wrapped) == 0 {
			return nil, fmt.Errorf("line %d has no data key, or one in the wrong order", len(entries)+1)
		}
		last = e.Number
		entries = append(entries, e)
	}
	if len(entries) == 0 {
		return nil, errors.New("it is empty")
	}
	return entries, nil
}
