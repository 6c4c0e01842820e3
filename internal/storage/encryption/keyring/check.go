package keyring

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path"

	"keelson/internal/base/vfs"
)

// Check returns an error unless the keyring file contains every data key that is in use. The error
// for a missing file does not wrap fs.ErrNotExist, because the file should be there.
func (r *Ring) Check() error {
	if r == nil {
		return nil
	}
	r.changing.Lock()
	defer r.changing.Unlock()
	inUse := entriesOf(r.data())
	if len(inUse) == 0 {
		return nil // encryption was turned off, and the file was removed
	}
	stored, err := r.readFile()
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("the file is missing")
	}
	if err != nil {
		return err
	}
	if e, ok := firstAbsent(inUse, stored); ok {
		return fmt.Errorf("data key %d is missing", e.Number)
	}
	return nil
}

// Rewrite writes the keyring file again from memory. It does not replace an intact file with
// entries that are not in memory, because that file may be their only copy.
func (r *Ring) Rewrite() error {
	r.changing.Lock()
	defer r.changing.Unlock()
	inUse := entriesOf(r.data())
	stored, _ := r.readFile() // a damaged file has no entries
	if e, ok := firstAbsent(stored, inUse); ok {
		return fmt.Errorf(
			"the keyring was replaced by one with another data key %d; move it away and run etcdctl scrub now",
			e.Number,
		)
	}
	return write(r.o.FS, r.o.Member, inUse)
}

func (r *Ring) readFile() ([]Entry, error) {
	text, err := vfs.ReadFile(r.o.FS, path.Join(r.o.Member, FileName), maxFileBytes)
	if err != nil {
		return nil, err
	}
	return decode(text)
}

// firstAbsent returns the first of the entries that is not in others.
func firstAbsent(entries, others []Entry) (Entry, bool) {
	lines := encode(others)
	for _, e := range entries {
		if !bytes.Contains(lines, e.line()) {
			return e, true
		}
	}
	return Entry{}, false
}
