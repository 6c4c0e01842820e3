package backup

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
)

// TestDirectoryHangs makes the file system hang at each call of a Put. All requests must return, and
// must succeed again once the file system recovers.
func TestDirectoryHangs(t *testing.T) {
	for n, hung := 1, true; hung; n++ {
		synctest.Test(t, func(t *testing.T) {
			disk, back, ctx := memfs.NewMem(), make(chan struct{}), t.Context()
			must(t, disk.MkdirAll("/b"))
			calls := 0
			disk.OnOp(func(int, memfs.Op, string) {
				calls++
				if calls == n+1 {
					<-back
				}
			})
			s, _ := OpenStore("file:///b", Outside{FS: disk, Clock: clock.Real{}})
			start := time.Now()
			_, err := s.Put(ctx, "a", strings.NewReader("old"))
			hung = err != nil
			if !hung && n > 4 {
				return
			}
			if !errors.Is(err, errHangs) || time.Since(start) != stalledAfter {
				t.Errorf("call %d: %v after %v", n, err, time.Since(start))
			}
			stopped, stop := context.WithCancel(ctx)
			stop()
			_, list := s.List(stopped, "")
			_, get := s.Get(stopped, "a")
			for _, err := range []error{list, get, s.Delete(stopped, "a")} {
				if !errors.Is(err, errHangs) || time.Since(start) != stalledAfter+3*cancelGrace {
					t.Errorf("call %d: %v after %v", n, err, time.Since(start))
				}
			}
			close(back)
			_, put := s.Put(ctx, "a", strings.NewReader("new"))
			r, get := s.Get(ctx, "a")
			if put != nil || get != nil {
				t.Fatalf("Put returned %v and Get returned %v, want no errors", put, get)
			}
			if b, err := io.ReadAll(r); string(b) != "new" || err != nil || r.Close() != nil {
				t.Errorf("call %d: %q, %v", n, b, err)
			}
		})
	}
}
