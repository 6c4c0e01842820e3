//go:build linux || darwin

package backup

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
)

// TestLinksAndPipes checks that links and special files are reported by name, and that nothing outside the store is
// read, written or deleted.
func TestLinksAndPipes(t *testing.T) {
	const id = base.GenerationID(0xaaaaaaaaaaaaaaaa)
	ctx, outside, root := t.Context(), t.TempDir(), filepath.Join(t.TempDir(), "link")
	g := id.String()
	must(t, os.Symlink(t.TempDir(), root))
	must(t, os.MkdirAll(filepath.Join(root, g, "log"), 0o700))
	must(t, os.WriteFile(outside+"/secret", []byte("secret"), 0o600))
	must(t, os.Symlink(outside, filepath.Join(root, g, "base")))
	for _, name := range []string{"log/link.log", "heartbeat.part"} {
		must(t, os.Symlink(outside+"/secret", filepath.Join(root, g, name)))
	}
	for _, name := range []string{"log/pipe.log", "heartbeat"} {
		must(t, syscall.Mkfifo(filepath.Join(root, g, name), 0o600))
	}
	s, err := OpenStore("file://"+root, Outside{FS: vfs.OS{}, Clock: clock.Real{}})
	must(t, err)
	r := NewRepository(s, nil)

	found, err := r.Generation(ctx, id)
	must(t, err)
	for _, name := range []string{"base", "heartbeat", "log/link.log", "log/pipe.log"} {
		if !slices.ContainsFunc(found.Problems, func(p Problem) bool { return p.Name == g+"/"+name }) {
			t.Errorf("the problems do not include %s: %v", name, found.Err())
		}
	}
	err = r.fetch(ctx, g+"/base/secret", func(io.Reader) error { return nil })
	if _, ok := errors.AsType[*DamagedError](err); !ok {
		t.Errorf("reading through a link returned %v, want a *DamagedError", err)
	}
	_, put := s.Put(ctx, g+"/base/new", strings.NewReader("x"))
	for call, err := range map[string]error{"Put": put, "Delete": s.Delete(ctx, g+"/base/secret")} {
		if !errors.Is(err, vfs.ErrNotRegular) {
			t.Errorf("%s through a link returned %v, want ErrNotRegular", call, err)
		}
	}
	must(t, r.putHeader(ctx, g+"/heartbeat", Heartbeat{}))
	_, err = r.getHeader(ctx, g+"/heartbeat", new(Heartbeat))
	must(t, err)
	must(t, s.Delete(ctx, g+"/log/link.log"))

	entries, _ := os.ReadDir(outside)
	if text, err := os.ReadFile(outside + "/secret"); string(text) != "secret" || len(entries) != 1 {
		t.Errorf("the directory outside has %v, and its file has %q (error: %v); want no change", entries, text, err)
	}
}
