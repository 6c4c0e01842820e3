package vfs_test

import (
	"path/filepath"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/testing/vfstest"
)

func TestOSContract(t *testing.T) {
	vfstest.Run(t, func(t *testing.T) (vfs.FS, string) {
		return vfs.OS{}, filepath.ToSlash(t.TempDir())
	})
}
