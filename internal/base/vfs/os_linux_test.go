package vfs

import (
	"bytes"
	"errors"
	"io"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// TestOSLockIsAnOpenFileDescriptionLock checks the kind of lock, because etcd respects no other kind.
func TestOSLockIsAnOpenFileDescriptionLock(t *testing.T) {
	name := t.TempDir() + "/a"
	f, err := OS{}.Create(name)
	must(t, err)
	must(t, f.TryLock())
	other, err := openOS(name, unix.O_RDWR)
	must(t, err)
	lock := unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart}
	must(t, other.control("getlk", func(fd uintptr) error {
		return unix.FcntlFlock(fd, unix.F_OFD_GETLK, &lock)
	}))
	if lock.Type != unix.F_WRLCK || lock.Start != 0 || lock.Len != 0 || lock.Pid != -1 {
		t.Fatalf("F_OFD_GETLK reports %+v, want an OFD write lock on the whole file", lock)
	}
	must(t, other.Close())
	must(t, f.Close())
}

// TestOSPreallocateRejectedKeepsTheLength relies on the fact that no file system accepts a file of 2^62 bytes.
func TestOSPreallocateRejectedKeepsTheLength(t *testing.T) {
	f, err := openOS(t.TempDir()+"/a", unix.O_RDWR|unix.O_CREAT)
	must(t, err)
	mustWrite(t, f, []byte("abc"), 0)
	const tooLarge = 1 << 62
	if err := f.allocate(tooLarge); errors.Is(err, errors.ErrUnsupported) {
		t.Skipf("the file system does not support fallocate: %v", err) // writing zeros would fill the disk
	} else if err := f.Preallocate(tooLarge); err == nil {
		t.Fatal("Preallocate of an oversized file succeeded, want an error")
	}
	if size, err := f.Size(); err != nil || size != 3 {
		t.Fatalf("Size() = %d, %v; want 3, nil", size, err)
	}
	must(t, f.Close())
}

func TestOSPreallocateReservesBlocks(t *testing.T) {
	name := t.TempDir() + "/a"
	f, err := OS{}.Create(name)
	must(t, err)
	const size = 1 << 20
	must(t, f.Preallocate(size))
	var st unix.Stat_t
	must(t, unix.Stat(name, &st))
	if st.Size != size || st.Blocks*512 < size {
		t.Fatalf("the file has size %d with %d bytes reserved, want %d for both", st.Size, st.Blocks*512, size)
	}
	must(t, f.Close())
}

// TestOSWriteAndSyncDoNotAllocate limits allocations, because these calls are on the write path of the raft
// log and the revision log.
func TestOSWriteAndSyncDoNotAllocate(t *testing.T) {
	f, err := OS{}.Create(t.TempDir() + "/a")
	must(t, err)
	block := make([]byte, 4096)
	if n := testing.AllocsPerRun(10, func() {
		if _, err := f.WriteAt(block, 0); err != nil {
			t.Fatal(err)
		}
	}); n > 0 {
		t.Errorf("WriteAt allocates %v times, want 0", n)
	}
	// The closure around the descriptor allocates once or twice.
	if n := testing.AllocsPerRun(3, func() {
		must(t, f.SyncData())
	}); n > 4 {
		t.Errorf("SyncData allocates %v times, want at most 4", n)
	}
	must(t, f.Close())
}

// BenchmarkOSWriteSync measures a batch of the raft log: one write and one fdatasync, in
// reserved space (unwritten extents) and in space that was written before.
func BenchmarkOSWriteSync(b *testing.B) {
	for _, c := range []struct {
		name    string
		prepare func(f *osFile) error
	}{
		{"reserved", func(f *osFile) error { return f.Preallocate(64 << 20) }},
		{"zeroed", func(f *osFile) error { return errors.Join(f.writeZeros(0, 64<<20), f.Sync()) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			f, err := openOS(b.TempDir()+"/a", unix.O_RDWR|unix.O_CREAT)
			if err == nil {
				err = c.prepare(f)
			}
			if err != nil {
				b.Fatal(err)
			}
			block := make([]byte, 4096)
			b.ResetTimer()
			for i := range b.N {
				if _, err := f.WriteAt(block, int64(i%(16<<10))*4096); err != nil {
					b.Fatal(err)
				}
				if err := f.SyncData(); err != nil {
					b.Fatal(err)
				}
			}
			if err := f.Close(); err != nil {
				b.Fatal(err)
			}
		})
	}
}

func TestOSAwaitWriteback(t *testing.T) {
	f, err := OS{}.Create(t.TempDir() + "/a")
	must(t, err)
	const size = 1 << 20
	mustWrite(t, f, make([]byte, size), 0)
	StartWriteback(f, 0, size)
	must(t, AwaitWriteback(f, 0, size))
	must(t, AwaitWriteback(f, 0, 0)) // to the kernel, a length of 0 would mean "up to the end of the file"
	must(t, AwaitWriteback(f, size, -size))
	must(t, f.Close())
	if AwaitWriteback(f, 0, size) == nil {
		t.Fatal("a closed file has no error")
	}
	StartWriteback(f, 0, size) // its errors are ignored
}

// TestAdvice checks that any range is accepted, even outside the mapping, and that a page that was just read
// is reported as being in the page cache.
func TestAdvice(t *testing.T) {
	name := t.TempDir() + "/f"
	f, err := OS{}.Create(name)
	must(t, err)
	defer f.Close()
	size := int64(10*os.Getpagesize() + 100)
	if _, err := f.WriteAt(bytes.Repeat([]byte("x"), int(size)), 0); err != nil {
		t.Fatal(err)
	}
	data, unmap, ok, err := f.Map(size)
	if err != nil || !ok {
		t.Fatalf("Map: ok = %v, err = %v; want true, nil", ok, err)
	}
	for _, at := range []int64{-1, 0, 1, int64(os.Getpagesize()), size - 1, size, size + 1<<20} {
		WillNeed(data, at, at+5000)
		Resident(data, at)
	}
	if data[size-1] != 'x' || !Resident(data, size-1) {
		t.Error("a page that was just read is not in memory")
	}
	must(t, unmap())
	WillNeed(make([]byte, 100), 0, 100) // not a mapping
}

// TestOSRemoveLargeSparesOtherNames checks that a file with another hard link, such as a backup, keeps its
// contents.
func TestOSRemoveLargeSparesOtherNames(t *testing.T) {
	dir := t.TempDir()
	want := bytes.Repeat([]byte("k"), 2*shrinkStepBytes+1)
	must(t, WriteFile(OS{}, dir+"/a", want))
	must(t, os.Link(dir+"/a", dir+"/b"))
	must(t, RemoveLarge(OS{}, dir+"/a"))
	got, err := os.ReadFile(dir + "/b")
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the other name has %d bytes, want the original %d (error: %v)", len(got), len(want), err)
	}
}

// TestOSShrink checks that a removed file that is still open is truncated.
func TestOSShrink(t *testing.T) {
	dir := t.TempDir()
	must(t, WriteFile(OS{}, dir+"/a", make([]byte, 3*shrinkStepBytes)))
	f, err := openOS(dir+"/a", os.O_RDWR)
	must(t, err)
	f.shrink() // it still has a name
	if size, err := f.Size(); err != nil || size != 3*shrinkStepBytes {
		t.Fatalf("Size() of a linked file after shrink = %d, %v; want %d, nil", size, err, 3*shrinkStepBytes)
	}
	must(t, OS{}.Remove(dir+"/a"))
	f.shrink()
	if size, err := f.Size(); err != nil || size > shrinkStepBytes {
		t.Fatalf("Size() after shrink = %d, %v; want at most %d", size, err, shrinkStepBytes)
	}
	must(t, f.Close())
}
