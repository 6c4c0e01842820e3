package scheduler

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
)

// maxReceiptBytes is well above the length of a receipt.
const maxReceiptBytes = 1 << 10

// Receipt is a file in which a member records that it has seen a generation in the repository. Without it, a member
// could not tell a new repository from one that was emptied or unmounted. It is safe for concurrent use.
type Receipt struct {
	fs   vfs.FS
	name string
	url  [sha256.Size]byte // a digest, which has a fixed length and reveals nothing

	mu   sync.Mutex
	text string // what the file should contain

	written string // what the file contains; only the caller of record uses it
}

// OpenReceipt reads the named file, which need not exist. A receipt for another URL has no effect.
func OpenReceipt(fsys vfs.FS, name, url string) (*Receipt, error) {
	data, err := vfs.ReadFile(fsys, name, maxReceiptBytes)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	r := &Receipt{fs: fsys, name: name, url: sha256.Sum256([]byte(url)), text: string(data), written: string(data)}
	return r, err
}

func (r *Receipt) textFor(id base.GenerationID) string { return fmt.Sprintf("%s %x\n", id, r.url) }

// has reports whether the generation has been seen in the repository.
func (r *Receipt) has(id base.GenerationID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text == r.textFor(id)
}

// isDurable reports whether the file names the generation. It must not run concurrently with record.
func (r *Receipt) isDurable(id base.GenerationID) bool { return r.written == r.textFor(id) }

// record notes that the generation is in the repository. After an error, only this process remembers that.
func (r *Receipt) record(id base.GenerationID) error {
	if r.isDurable(id) {
		return nil
	}
	text := r.textFor(id)
	r.mu.Lock()
	r.text = text
	r.mu.Unlock()

	temporary := r.name + ".tmp"
	_ = r.fs.Remove(temporary) // A crash may have left the file behind. If it remains, Create reports that.
	f, err := r.fs.Create(temporary)
	if err != nil {
		return err
	}
	_, err = f.WriteAt([]byte(text), 0)
	if err := vfs.Replace(r.fs, f, r.name, err); err != nil {
		return err
	}
	r.written = text
	return nil
}

// HasSeenBackups reports whether this member has ever seen its current generation in the repository.
func (m *Manager) HasSeenBackups() bool {
	return m.cfg.Receipt != nil && m.cfg.Receipt.has(m.cfg.Generation.Current().ID)
}
