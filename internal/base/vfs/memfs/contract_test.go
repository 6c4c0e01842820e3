package memfs

import (
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/testing/vfstest"
)

func TestMemContract(t *testing.T) {
	for name, open := range map[string]func() *Mem{
		"with map":    NewMem,
		"without map": NewMemWithoutMap,
		"after a crash": func() *Mem {
			return NewMem().Crash(CrashKeep, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			vfstest.Run(t, func(t *testing.T) (vfs.FS, string) {
				m := open()
				if err := m.MkdirAll("/data/dir"); err != nil {
					t.Fatal(err)
				}
				return m, "/data/dir"
			})
		})
	}
}

func TestFaultyContractWithoutRules(t *testing.T) {
	vfstest.Run(t, func(*testing.T) (vfs.FS, string) {
		return NewFaulty(NewMem()), "/"
	})
}
