package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"path"
	"slices"
	"strings"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
)

// dirStore keeps objects as files of a directory. It follows no symbolic link below that directory. Links and
// special files are listed, but Get rejects them.
type dirStore struct {
	fs    vfs.FS // confined to root
	root  string
	clock clock.Clock
	turn  chan struct{} // holds a token during a call to fs; see the limited function
}

func newDirStore(u *url.URL, o Outside) (Store, error) {
	if u.Host != "" || !path.IsAbs(u.Path) || u.RawQuery != "" {
		return nil, errors.New("backup URL: a directory is file:///PATH, without options")
	}
	root := path.Clean(u.Path)
	return &dirStore{vfs.Confine(o.FS, root), root, o.Clock, make(chan struct{}, 1)}, nil
}

func (s *dirStore) String() string { return "file://" + s.root }

// failed adds the missing permission to an error.
func (s *dirStore) failed(permission string, err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return &PermissionError{s.String(), permission, err}
	}
	return err
}

// checkRoot returns an error if the store's directory does not exist. The store never creates it, because a
// missing directory usually means that a share is not mounted. The error does not wrap fs.ErrNotExist, which
// would stand for a missing object.
func (s *dirStore) checkRoot() error {
	_, err := s.fs.Stat(s.root)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the backup directory %s does not exist; mount the share or, "+
			"if there have never been backups, create the directory", s.root)
	}
	return err
}

// unfinished is the suffix of a file that is being written. Such a file is listed like an object, but is not
// part of any backup.
const unfinished = ".part"

// Put implements Store.
func (s *dirStore) Put(ctx context.Context, name string, r io.Reader) (int64, error) {
	name = path.Join(s.root, name)
	f, err := limited(ctx, s, func() (vfs.File, error) {
		if err := s.checkRoot(); err != nil {
			return nil, err
		}
		if err := s.fs.MkdirAll(path.Dir(name)); err != nil {
			return nil, err
		}
		if err := vfs.SyncParents(s.fs, path.Dir(name)); err != nil {
			return nil, err
		}
		f, err := s.fs.Create(name + unfinished)
		if errors.Is(err, vfs.ErrNotRegular) && s.fs.Remove(name+unfinished) == nil {
			return s.fs.Create(name + unfinished)
		}
		return f, err
	})
	if err != nil {
		return 0, s.failed("write", err)
	}
	out := &limitedFile{ctx: ctx, store: s, move: (&fileWriter{ctx: ctx, f: f}).Write}
	n, err := io.Copy(out, r)
	if out.hung != nil {
		return n, err
	}
	return n, s.failed("write", s.do(ctx, func() error { return vfs.Replace(s.fs, f, name, err) }))
}

// fileWriter writes a file sequentially from the beginning.
type fileWriter struct {
	ctx    context.Context
	f      vfs.File
	off    int64
	failed error
}

func (w *fileWriter) Write(b []byte) (n int, err error) {
	if err = context.Cause(w.ctx); err == nil {
		n, err = w.f.WriteAt(b, w.off)
	}
	vfs.StartWriteback(w.f, w.off, int64(n))
	w.off, w.failed = w.off+int64(n), err
	return n, err
}

// Get implements Store.
func (s *dirStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	f, err := limited(ctx, s, func() (vfs.File, error) {
		f, err := s.fs.Open(path.Join(s.root, name))
		if errors.Is(err, fs.ErrNotExist) {
			err = cmp.Or(s.checkRoot(), err)
		}
		return f, err
	})
	if err != nil {
		return nil, s.failed("read", err)
	}
	return &limitedFile{ctx: ctx, store: s, file: f, move: io.NewSectionReader(f, 0, 1<<62).Read}, nil
}

// List implements Store.
func (s *dirStore) List(ctx context.Context, prefix string) ([]Object, error) {
	return limited(ctx, s, func() ([]Object, error) { return s.list(prefix) })
}

// maxDepth is the number of nested directories that a listing enters. No backup has deeper ones.
const maxDepth = 3

func (s *dirStore) list(prefix string) ([]Object, error) {
	if err := s.checkRoot(); err != nil {
		return nil, s.failed("list", err)
	}
	var all []Object
	var walk func(dir string) error
	walk = func(dir string) error {
		names, err := s.fs.List(path.Join(s.root, dir))
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		for _, base := range names {
			name := path.Join(dir, base)
			if !strings.HasPrefix(name, prefix) && !strings.HasPrefix(prefix, name+"/") {
				continue
			}
			info, err := s.fs.Stat(path.Join(s.root, name))
			switch {
			case errors.Is(err, fs.ErrNotExist): // deleted meanwhile
			case err != nil:
				return err
			case len(all) >= MaxObjects:
				return tooManyObjects(s)
			case name == "lost+found": // Only root may read it.
			case info.IsDir && strings.Count(name, "/") >= maxDepth:
			case info.IsDir:
				if err := walk(name); err != nil {
					return err
				}
			case strings.HasPrefix(name, prefix):
				all = append(all, Object{name, info.Size})
			}
		}
		return err
	}
	if err := walk(""); err != nil {
		return nil, s.failed("list", err)
	}
	slices.SortFunc(all, func(a, b Object) int { return strings.Compare(a.Name, b.Name) })
	return all, nil
}

// Delete implements Store. It deletes directories that become empty.
func (s *dirStore) Delete(ctx context.Context, name string) error {
	return s.do(ctx, func() error { return s.remove(name) })
}

func (s *dirStore) remove(name string) error {
	// The file that replaces this one may be from a process that was killed before its sync.
	err := s.fs.SyncDir(path.Join(s.root, path.Dir(name)))
	if err == nil {
		err = s.fs.Remove(path.Join(s.root, name))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return s.failed("delete", err)
	}
	for dir := path.Dir(name); dir != "." && err == nil; dir = path.Dir(dir) {
		err = s.fs.Remove(path.Join(s.root, dir)) // fails for a directory with files
	}
	return nil
}
