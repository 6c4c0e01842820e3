package encryption_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption"
)

const piece = 64 << 10

// keysOf returns keys with the given numbers. The last one is for new files. The secrets depend on the
// member.
func keysOf(member byte, numbers ...uint32) *encryption.Keys {
	k := new(encryption.Keys)
	var all []encryption.DataKey
	for _, n := range numbers {
		d := encryption.DataKey{Number: n}
		for i := range d.Secret {
			d.Secret[i] = member ^ byte(n) ^ byte(i)
		}
		all = append(all, d)
	}
	k.Set(all, numbers[len(numbers)-1], numbers[0], fmt.Appendf(nil, "keyring of %d", member))
	return k
}

func text(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i * 7 / 3)
	}
	return b
}

// write writes a file in chunks of random size, as the packages that use FS do.
func write(t testing.TB, fsys vfs.FS, name string, b []byte, r *rand.Rand) {
	t.Helper()
	f, err := fsys.Create(name + ".tmp")
	if err == nil {
		err = f.Preallocate(int64(len(b)))
	}
	for off := 0; off < len(b) && err == nil; {
		n := min(1+r.IntN(3*piece), len(b)-off)
		_, err = f.WriteAt(b[off:off+n], int64(off))
		vfs.StartWriteback(f, int64(off), int64(n))
		off += n
	}
	if err := vfs.Replace(fsys, f, name, err); err != nil {
		t.Fatal(err)
	}
}

func TestWholeFiles(t *testing.T) {
	disk := memfs.NewMem()
	files := encryption.FS{FS: disk, Keys: keysOf(1, 1)}
	r := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{0, 1, piece - 1, piece, piece + 1, 3 * piece, 5*piece + 17} {
		want := text(n)
		write(t, files, "f", want, r)
		if got, err := vfs.ReadFile(files, "f", int64(n)); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("ReadFile did not return the %d bytes written: got %d bytes, error %v", n, len(got), err)
		}
		raw, err := vfs.ReadFile(disk, "f", 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		if n >= 64 && bytes.Contains(raw, want[32:64]) {
			t.Errorf("%d bytes: the disk has the plaintext", n)
		}
		f, err := files.Open("f")
		if err != nil {
			t.Fatal(err)
		}
		for range 50 {
			off, b := r.IntN(n+1), make([]byte, r.IntN(2*piece))
			got, err := f.ReadAt(b, int64(off))
			if end := min(off+len(b), n); !bytes.Equal(b[:got], want[off:end]) || (err == io.EOF) != (off+len(b) > n) {
				t.Fatalf("file of %d bytes: ReadAt returned the wrong result: %d of %d bytes at %d, error %v",
					n, got, len(b), off, err)
			}
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestPlaintext checks that without keys new files are plaintext. Plaintext files can be read with and
// without keys.
func TestPlaintext(t *testing.T) {
	disk := memfs.NewMem()
	for _, keys := range []*encryption.Keys{nil, new(encryption.Keys)} {
		files := encryption.FS{FS: disk, Keys: keys}
		for _, want := range [][]byte{nil, []byte("KEEL"), text(2 * piece)} {
			if err := vfs.WriteFile(files, "f", want); err != nil {
				t.Fatal(err)
			}
			for _, fsys := range []vfs.FS{disk, files, encryption.FS{FS: disk, Keys: keysOf(1, 1)}} {
				if got, err := vfs.ReadFile(fsys, "f", 1<<20); err != nil || !bytes.Equal(got, want) {
					t.Fatalf("ReadFile returned %d bytes, want the %d written (error: %v)", len(got), len(want), err)
				}
			}
		}
	}
}

// TestReservedSpace checks that Preallocate reserves enough space for the encrypted file.
func TestReservedSpace(t *testing.T) {
	disk := memfs.NewMem()
	files := encryption.FS{FS: disk, Keys: keysOf(1, 1)}
	f, err := files.Create("f")
	if err = errors.Join(err, f.Preallocate(3*piece), f.Close()); err != nil {
		t.Fatal(err)
	}
	reserved, err := disk.Stat("f")
	if err != nil || reserved.Size < 3*piece {
		t.Fatalf("%d bytes are reserved (error: %v), want at least %d", reserved.Size, err, 3*piece)
	}
	want := text(3 * piece)
	f, err = files.OpenReadWrite("f")
	if err == nil {
		_, err = f.WriteAt(want, 0)
	}
	if err = errors.Join(err, f.Truncate(3*piece), f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
	if used, err := disk.Stat("f"); err != nil || used.Size != reserved.Size {
		t.Errorf("%d bytes were reserved for a file of %d, error %v", reserved.Size, used.Size, err)
	}
	if got, err := vfs.ReadFile(files, "f", 1<<20); err != nil || !bytes.Equal(got, want) {
		t.Errorf("ReadFile returned %d bytes, %v; want the %d bytes written", len(got), err, len(want))
	}
}

// TestErrors checks that a missing key, a wrong key and damage are different errors.
func TestErrors(t *testing.T) {
	disk := memfs.NewMem()
	own := keysOf(1, 1, 2)
	write(t, encryption.FS{FS: disk, Keys: own}, "f", text(3*piece), rand.New(rand.NewPCG(1, 2)))
	good, err := vfs.ReadFile(disk, "f", 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	read := func(keys *encryption.Keys) error {
		_, err := vfs.ReadFile(encryption.FS{FS: disk, Keys: keys}, "f", 1<<20)
		return err
	}
	var missing *encryption.MissingKeyError
	if err := read(nil); !errors.As(err, &missing) || missing.Number != 2 || missing.Known {
		t.Errorf("read without keys = %v, want a MissingKeyError for unknown key 2", err)
	}
	if err := read(keysOf(1, 1)); !errors.As(err, &missing) || missing.Number != 2 || !missing.Known {
		t.Errorf("read with an older keyring = %v, want a MissingKeyError for key 2 with Known set", err)
	}
	if err := read(keysOf(9, 1, 2)); !errors.Is(err, encryption.ErrWrongKey) {
		t.Errorf("read with another member's keys = %v, want ErrWrongKey", err)
	}
	number, keyring, err := encryption.ReadKeyring(disk, "f")
	if err != nil || number != 2 || string(keyring) != "keyring of 1" {
		t.Errorf("the file has data key %d and keyring %q, error %v", number, keyring, err)
	}

	if err := encryption.Verify(disk, "f"); err != nil {
		t.Error(err)
	}

	damaged := func(what string, change func(b []byte) []byte) {
		if err := vfs.WriteFile(disk, "f", change(bytes.Clone(good))); err != nil {
			t.Fatal(err)
		}
		var format *encryption.FormatError
		if err := read(own); !errors.As(err, &format) || !format.Damaged {
			t.Errorf("%s: read = %v, want a FormatError with Damaged set", what, err)
		}
	}
	for at := len("KEELCRYP") + 4; at < len(good); at += 1 + at/64*97 {
		damaged(fmt.Sprintf("byte %d", at), func(b []byte) []byte { b[at] ^= 4; return b })
		if err := encryption.Verify(disk, "f"); err == nil {
			t.Errorf("Verify did not detect damage to byte %d", at)
		}
	}
	begin := len(good) - 3*(piece+32)
	damaged("a missing piece", func(b []byte) []byte { return b[:len(b)-piece-32] })
	damaged("a missing end", func(b []byte) []byte { return b[:len(b)-1] })
	damaged("exchanged pieces", func(b []byte) []byte {
		one, two := b[begin:begin+piece+32], b[begin+piece+32:begin+2*(piece+32)]
		kept := bytes.Clone(one)
		copy(one, two)
		copy(two, kept)
		return b
	})
}

// TestFileKeyOfAnotherFile checks that a record cannot be decrypted at another position or in another
// file.
func TestFileKeyOfAnotherFile(t *testing.T) {
	keys := keysOf(1, 1)
	one, info, err := keys.NewFile([]byte("one"))
	if err != nil {
		t.Fatal(err)
	}
	two, _, err := keys.NewFile([]byte("one"))
	if err != nil {
		t.Fatal(err)
	}
	b := one.Encrypt(nil, []byte("a value"), []byte("4"))
	again, err := keys.OpenFile([]byte("one"), info)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := again.Decrypt(nil, b, []byte("4")); err != nil || string(got) != "a value" {
		t.Errorf("Decrypt = %q, %v; want \"a value\", nil", got, err)
	}
	if _, err := again.Decrypt(nil, b, []byte("5")); !errors.Is(err, encryption.ErrChanged) {
		t.Errorf("Decrypt at another position: error = %v, want ErrChanged", err)
	}
	if _, err := two.Decrypt(nil, b, []byte("4")); !errors.Is(err, encryption.ErrChanged) {
		t.Errorf("Decrypt in another file: error = %v, want ErrChanged", err)
	}
	if _, err := keys.OpenFile([]byte("two"), info); err == nil {
		t.Error("the Info is accepted with another header")
	}
}

// TestOutdated checks that after a rotation, files under older keys are outdated. After encryption was
// switched off, all encrypted files are.
func TestOutdated(t *testing.T) {
	keys := keysOf(1, 1, 2)
	for _, c := range []struct {
		current, oldest, number uint32
		want                    bool
	}{{2, 1, 0, true}, {2, 1, 1, false}, {2, 2, 1, true}, {2, 2, 2, false}, {0, 0, 0, false}, {0, 0, 2, true}} {
		keys.Set([]encryption.DataKey{{Number: 1}, {Number: 2}}, c.current, c.oldest, nil)
		if got := keys.Outdated(c.number); got != c.want {
			t.Errorf("%+v: Outdated = %v, want %v", c, got, c.want)
		}
	}
}

// FuzzOpen checks that no file content causes a panic or yields a plaintext that is longer than the file.
func FuzzOpen(f *testing.F) {
	disk := memfs.NewMem()
	files := encryption.FS{FS: disk, Keys: keysOf(1, 1)}
	for _, n := range []int{0, 5, piece + 3} {
		write(f, files, "f", text(n), rand.New(rand.NewPCG(1, 2)))
		b, err := vfs.ReadFile(disk, "f", 1<<20)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if err := vfs.WriteFile(disk, "f", b); err != nil {
			t.Fatal(err)
		}
		got, err := vfs.ReadFile(files, "f", 1<<30)
		if err == nil && len(got) > len(b) {
			t.Errorf("ReadFile returned %d bytes, more than the %d in the file", len(got), len(b))
		}
		if _, _, err := encryption.ReadKeyring(disk, "f"); errors.Is(err, fs.ErrNotExist) {
			t.Error(err)
		}
	})
}

// TestReadErrorIsNoDamage checks that a read error is not reported as corruption, because the data key
// of a corrupt file may be deleted.
func TestReadErrorIsNoDamage(t *testing.T) {
	disk, cause := memfs.NewFaulty(memfs.NewMem()), errors.New("input/output error")
	write(t, encryption.FS{FS: disk, Keys: keysOf(1, 1)}, "f", text(10), rand.New(rand.NewPCG(1, 2)))
	for nth := 1; nth <= 2; nth++ {
		disk.Clear()
		disk.Inject(memfs.Rule{Op: memfs.OpRead, Nth: nth, Err: cause})
		if _, _, err := encryption.ReadKeyring(disk, "f"); !errors.Is(err, cause) {
			t.Errorf("ReadKeyring with read %d failing: error = %v, want the injected error", nth, err)
		}
	}
}
