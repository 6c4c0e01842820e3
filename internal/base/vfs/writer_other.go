//go:build !linux

package vfs

import "os"

// hasWriter always returns false, because only Linux can tell whether a file is open for writing.
func hasWriter(*os.File) bool { return false }
