package authsync

import (
	"context"
	"errors"
	"testing"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/auth"
)

// TestCatchesUpBeforeExiting checks that a member with a missing file does not conclude from its own store, which may
// be behind, that authentication is off.
func TestCatchesUpBeforeExiting(t *testing.T) {
	for _, c := range []struct {
		name     string
		catchUp  func(*auth.Store) error
		wantExit bool
	}{
		{"no quorum", func(*auth.Store) error { return errs.ErrTimeout }, false},
		{"authentication is off", func(*auth.Store) error { return nil }, true},
		{"authentication is on", func(s *auth.Store) error {
			return errors.Join(s.AddUser(auth.Root, "", nil), s.GrantRole(auth.Root, auth.Root), s.Enable())
		}, false},
	} {
		store, exited := auth.NewStore(), false
		s := New(Config{
			Path: "missing.yaml", FS: memfs.NewMem(), Store: store, Clock: clock.Real{}, Logger: zap.NewNop(),
			Linearize: func(context.Context) error { return c.catchUp(store) },
			Exit:      func(error) { exited = true },
		})
		s.read()
		s.reconcile(t.Context())
		if exited != c.wantExit {
			t.Errorf("%s: exited = %t, want %t", c.name, exited, c.wantExit)
		}
	}
}
