//go:build !linux

package vfs

import "os"

// hasWriter is false because only Linux can tell whether a file is open for writing.
func hasWriter(*os.File) bool { return false }
