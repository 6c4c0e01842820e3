package vfs

import (
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
)

// Mappings are set up for random access (MADV_RANDOM), so the kernel reads only the page that is needed,
// without readahead. Call WillNeed before reading a larger range.

// WillNeed starts reading the range [from, to) of a mapping into the page cache, and returns immediately.
// The mapping must come from File.Map. If the data is already cached, the call takes a few microseconds per
// megabyte. It does nothing on unsupported platforms.
func WillNeed(mapped []byte, from, to int64) {
	page := int64(os.Getpagesize())
	from, to = max(from, 0)/page*page, min(to, int64(len(mapped)))
	if from < to {
		willNeed(mapped[from:to])
	}
}

// Resident reports whether the byte at the given offset of a mapping made by Map is in the page cache,
// so that reading it will not wait for the disk. It returns true if it cannot tell.
func Resident(mapped []byte, at int64) bool {
	from := at / int64(os.Getpagesize()) * int64(os.Getpagesize())
	return from < 0 || from >= int64(len(mapped)) || resident(mapped[from:])
}

// ReadMapped calls the read function, which accesses memory from File.Map. An I/O error, or truncation of the
// file by another process, causes a memory fault (SIGBUS on Linux) that would normally crash the
// process. ReadMapped returns the fault as an error instead.
func ReadMapped(read func() error) (err error) {
	old := debug.SetPanicOnFault(true)
	defer func() {
		debug.SetPanicOnFault(old)
		if e := recover(); e != nil {
			fault, ok := e.(interface {
				runtime.Error
				Addr() uintptr
			})
			if !ok {
				panic(e)
			}
			err = fmt.Errorf("the mapped file cannot be read: %w", fault)
		}
	}()
	return read()
}
