package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"

	"keelson/internal/base"
)

// Repository writes one cluster's backups to a store. It is safe for concurrent use.
type Repository struct {
	Store      Store
	Cluster    base.ClusterID
	Recipients Recipients
}

// mark is the content of keelson-backup.json.
type mark struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster"`
}

const (
	formatVersion = 1
	maxJSONBytes  = 1 << 20
)

// Claim writes the cluster ID to an empty store, or checks the ID that is there. If the store belongs
// to another cluster, the error names it. Call Claim before the first write.
func (r *Repository) Claim(ctx context.Context) error {
	var m mark
	err := readJSON(ctx, r.Store, markName, &m)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return putJSON(ctx, r.Store, markName, mark{formatVersion, r.Cluster.String()})
	case err != nil:
		return err
	case m.Version != formatVersion:
		return fmt.Errorf("%s has format version %d, this release knows %d", r.Store, m.Version, formatVersion)
	case m.Cluster != r.Cluster.String():
		return fmt.Errorf(
			"%s belongs to cluster %s, this is cluster %s; choose another prefix",
			r.Store,
			m.Cluster,
			r.Cluster,
		)
	}
	return nil
}

// ClusterOf returns the ID of the cluster that writes to a store, in hexadecimal.
func ClusterOf(ctx context.Context, s Store) (string, error) {
	var m mark
	err := readJSON(ctx, s, markName, &m)
	return m.Cluster, err
}

// Check writes, reads, lists and deletes a small object. A missing permission is a *PermissionError.
func (r *Repository) Check(ctx context.Context) error {
	text := []byte("written by a check of the permissions\n")
	if _, err := r.Store.Put(ctx, checkName, bytes.NewReader(text)); err != nil {
		return err
	}
	got, err := readSmall(ctx, r.Store, checkName)
	if err != nil {
		return err
	}
	all, err := r.Store.List(ctx, checkName)
	if err != nil {
		return err
	}
	if !bytes.Equal(got, text) || len(all) != 1 {
		return fmt.Errorf(
			"%s has returned %d bytes of %d, and listed %d objects instead of one",
			r.Store,
			len(got),
			len(text),
			len(all),
		)
	}
	return r.Store.Delete(ctx, checkName)
}

// Delete deletes as many of the objects as possible, and returns the first error. Some stores refuse
// to delete an object for a time (object lock).
func (r *Repository) Delete(ctx context.Context, names []string) (deleted int, err error) {
	for _, name := range names {
		failed := r.Store.Delete(ctx, name)
		if failed == nil {
			deleted++
		} else if err == nil {
			err = failed
		}
		if ctx.Err() != nil {
			break
		}
	}
	return deleted, err
}

func putJSON(ctx context.Context, s Store, name string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err == nil {
		_, err = s.Put(ctx, name, bytes.NewReader(append(b, '\n')))
	}
	return err
}

func readJSON(ctx context.Context, s Store, name string, v any) error {
	b, err := readSmall(ctx, s, name)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return &DamagedError{name, err}
	}
	return nil
}

func readSmall(ctx context.Context, s Store, name string) ([]byte, error) {
	in, err := s.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(in, maxJSONBytes))
	return b, errors.Join(err, in.Close())
}

// DamagedError reports that an object is missing or differs from what was stored.
type DamagedError struct {
	Name string
	Err  error
}

func (e *DamagedError) Error() string {
	return fmt.Sprintf("%s is damaged: %v", path.Clean(e.Name), e.Err)
}

func (e *DamagedError) Unwrap() error { return e.Err }
