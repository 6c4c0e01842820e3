package backup_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/backup"
	"keelson/internal/testing/backuptest"
)

const day = 24 * time.Hour

// farFuture is later than every time in a test, so that no time counts as coming from a wrong clock.
var farFuture = backuptest.Start.Add(100 * day)

// memStore is a Store that tests can tamper with.
type memStore struct {
	mu      sync.Mutex
	objects map[string][]byte
	// fail, if not nil, is called before each Put and Delete, and can make the call fail.
	fail func(call, name string) error
}

func (s *memStore) String() string { return "mem://" }

func (s *memStore) change(call, name string, apply func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fail != nil {
		if err := s.fail(call, name); err != nil {
			return err
		}
	}
	apply()
	return nil
}

func (s *memStore) Put(_ context.Context, name string, r io.Reader) (int64, error) {
	b, err := io.ReadAll(r)
	if err != nil {
		return 0, err
	}
	return int64(len(b)), s.change("put", name, func() { s.objects[name] = b })
}

func (s *memStore) Delete(_ context.Context, name string) error {
	return s.change("delete", name, func() { delete(s.objects, name) })
}

func (s *memStore) Get(_ context.Context, name string) (io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.objects[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return io.NopCloser(bytes.NewReader(b)), nil
}

func (s *memStore) List(_ context.Context, prefix string) ([]backup.Object, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []backup.Object
	for _, name := range s.names("") {
		if strings.HasPrefix(name, prefix) {
			all = append(all, backup.Object{Name: name, Bytes: int64(len(s.objects[name]))})
		}
	}
	return all, nil
}

// names returns the sorted names that contain the given text.
func (s *memStore) names(containing string) []string {
	all := slices.Sorted(maps.Keys(s.objects))
	return slices.DeleteFunc(all, func(name string) bool { return !strings.Contains(name, containing) })
}

// fixture is a repository with its keys, which are nil for plaintext.
type fixture struct {
	*memStore
	t               *testing.T
	member, restore *backup.Key
}

func newFixture(t *testing.T, encrypted bool) *fixture {
	f := &fixture{t: t, memStore: &memStore{objects: map[string][]byte{}}}
	if encrypted {
		f.member, f.restore = backuptest.Keys(t)
	}
	return f
}

// clone returns a fixture with a copy of the objects.
func (f *fixture) clone(t *testing.T) *fixture {
	return &fixture{&memStore{objects: maps.Clone(f.objects)}, t, f.member, f.restore}
}

func (f *fixture) writer() *backup.Repository { return backup.NewRepository(f.memStore, f.member) }
func (f *fixture) reader() *backup.Repository { return backup.NewRepository(f.memStore, f.restore) }

// start returns a cluster that has taken its first base. Its clock starts after the given delay.
func (f *fixture) start(id, parent base.GenerationID, delay time.Duration) *backuptest.Cluster {
	c := backuptest.NewCluster(f.t, id)
	c.Now = c.Now.Add(delay)
	c.Config.Generation.Parent, c.Config.Generation.Began = parent, c.Now
	c.Connect(f.writer()).Base()
	return c
}

// logs makes the cluster write n log files with three revisions each.
func logs(c *backuptest.Cluster, n int) {
	for range n {
		c.Write(3)
		c.Log()
	}
}

func (f *fixture) resolve(s backup.Selector) (backup.Resolution, error) {
	r := f.reader()
	c, err := r.Catalog(f.t.Context())
	must(f.t, err)
	return r.Resolve(f.t.Context(), c, s, farFuture)
}

// restoreTo resolves the selector, restores the point and compares the result with the cluster's history.
func (f *fixture) restoreTo(c *backuptest.Cluster, s backup.Selector) (backup.Point, error) {
	res, err := f.resolve(s)
	if err == nil {
		err = c.Check(f.t.Context(), f.reader(), res.Point)
	}
	if errors.Is(err, backuptest.ErrWrongState) {
		f.t.Errorf("restoring %+v: %v", s, err)
	}
	return res.Point, err
}

// mustRestore checks that every revision from the given one up to the cluster's last backup can be restored.
func (f *fixture) mustRestore(c *backuptest.Cluster, from int64) {
	f.t.Helper()
	for revision := from; revision <= c.Tip.Revision; revision++ {
		p, err := f.restoreTo(c, backup.Selector{Generation: c.Config.Generation.ID.String(), Revision: revision})
		if err != nil || p.Revision != revision {
			f.t.Fatalf("restoring revision %d gave %v, %v; want that revision", revision, p, err)
		}
	}
}

func (f *fixture) verify(id base.GenerationID) error {
	_, err := f.reader().Verify(f.t.Context(), id, memfs.NewMem(), "scratch")
	return err
}

func (f *fixture) generation(id base.GenerationID) *backup.Generation {
	g, err := f.reader().Generation(f.t.Context(), id)
	must(f.t, err)
	return g
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks that err mentions all of the given texts.
func wantError(t *testing.T, what string, err error, texts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("%s succeeded, want an error", what)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%s failed with %q, want a mention of %q", what, err, text)
		}
	}
}
