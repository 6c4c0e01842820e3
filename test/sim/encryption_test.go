package sim

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"strings"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/testing/consistency"
)

// In half of the histories, most members encrypt their files. Some faults change the members' keys or turn
// encryption on and off.

// isEncrypted reports whether members may have a key in the history with this seed. Consecutive seeds cover
// every combination of encryption and cluster size.
func isEncrypted(seed uint64) bool { return seed%4 < 2 }

// keyIn is the simulated os.Getenv for all members. Every variable holds an encryption key whose ID is the
// variable's name, except for the KEELSON_ variables, which are empty because they would be read as settings.
func keyIn(variable string) string {
	if strings.HasPrefix(variable, "KEELSON_") {
		return ""
	}
	secret := sha256.Sum256([]byte(variable))
	return variable + ":" + base64.StdEncoding.EncodeToString(secret[:])
}

const plain = "plain"

// addKey makes the next startup encrypt under a new outer key. The older outer keys are kept, because the
// keyring may be encrypted under any of them.
func (b *node) addKey() {
	older := strings.TrimPrefix(strings.TrimPrefix(b.keys, plain), ",")
	b.keys = strings.TrimSuffix(fmt.Sprintf("env:K%d,%s", strings.Count(b.keys, "env:")+1, older), ",")
}

// changeKey restarts a member with another key, or without encryption.
func changeKey(h *history, rng *rand.Rand) (end func()) {
	if !isEncrypted(h.c.seed) {
		return nil
	}
	b := h.c.either(rng)
	if rng.IntN(2) == 0 {
		b.stop()
		end = b.revive
	} else {
		end = cut(rng, b)
	}
	h.c.mu.Lock()
	defer h.c.mu.Unlock()
	if b.encrypts() && rng.IntN(3) == 0 {
		b.keys = plain + "," + b.keys
	} else {
		b.addKey()
	}
	h.c.journal.note("%s gets --encryption-key=%s", b.name, b.keys)
	return end
}

// rotateKeys makes a member rewrite all of its files under a new data key.
func rotateKeys(h *history, rng *rand.Rand) (end func()) {
	b := h.c.either(rng)
	h.job(func() {
		ctx, cancel := context.WithTimeout(operator.context(context.Background()), callTimeout)
		defer cancel()
		_, err := b.ask(ctx, func(l *process) error {
			_, err := l.Conversion.RotateKeys(ctx, &keelsonv1.RotateKeysRequest{})
			return err
		})
		h.c.journal.note("new data key for %s: %v", b.name, err)
	})
	return nil
}

// searchLocked installs a hook that reports a problem if a member with encryption enabled writes plaintext.
// Sidecar files are exempt, because a segment that was created without encryption may get a plaintext sidecar,
// which reveals no keys beyond those in the segment.
func (b *node) searchLocked() {
	if !b.encrypts() {
		b.disk.OnWrite(nil)
		return
	}
	b.disk.OnWrite(func(name string, text []byte) {
		if !strings.HasSuffix(name, ".idx.tmp") && bytes.Contains(text, []byte(consistency.KeyPrefix)) {
			b.c.journal.error("%s writes plaintext to %s", b.name, name)
		}
	})
}

// converted waits until the idle members have rewritten every file whose encryption is outdated. It then checks
// that no member with encryption enabled has a client's key in plaintext on its disk.
func (c *cluster) converted() {
	if !isEncrypted(c.seed) {
		return
	}
	for _, b := range c.present() {
		l, last := b.process.Load(), ""
		want := keelsonv1.EncryptionStatusResponse_OFF
		if b.encrypts() {
			want = keelsonv1.EncryptionStatusResponse_ENCRYPTED
		}
		if l == nil || !c.until(patience, func() bool {
			status, err := l.Conversion.EncryptionStatus(
				operator.context(context.Background()),
				&keelsonv1.EncryptionStatusRequest{},
			)
			last = fmt.Sprint(status, err)
			return err == nil && status.State == want
		}) {
			c.problem("%s with --encryption-key=%q does not complete its conversion: %s", b.name, b.keys, last)
			continue
		}
		if b.encrypts() {
			b.search(dataDir)
		}
	}
}

// search reports each file under dir that contains a client's key in plaintext.
func (b *node) search(dir string) {
	names, err := b.disk.List(dir)
	for _, name := range names {
		if strings.HasPrefix(name, datadir.ReplacedPrefix) {
			continue // a repair keeps the replaced files as they were
		}
		name = path.Join(dir, name)
		var info vfs.Info
		var text []byte
		if info, err = b.disk.Stat(name); err == nil && info.IsDir {
			b.search(name)
		} else if err == nil {
			text, err = vfs.ReadFile(b.disk, name, 1<<30)
		}
		if bytes.Contains(text, []byte(consistency.KeyPrefix)) {
			b.c.problem("%s is encrypted, and %s has plaintext", b.name, name)
		}
	}
	// The member may delete files during the search.
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		b.c.problem("%s: %v", b.name, err)
	}
}

func (b *node) encrypts() bool { return b.keys != "" && !strings.HasPrefix(b.keys, plain) }
