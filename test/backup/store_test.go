package backup

import (
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
	"keelson/internal/testing/backuptest"
)

// bucket is an in-memory S3 server with a bucket named "backups".
type bucket struct {
	s3 http.Handler
	// fault either handles a request in place of the server and returns nil, or returns the writer
	// that the server should send its response to.
	fault atomic.Pointer[func(w http.ResponseWriter, r *http.Request) http.ResponseWriter]
}

func (b *bucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if f := b.fault.Load(); f != nil {
		w = (*f)(w, r)
		if w == nil {
			return
		}
	}
	b.s3.ServeHTTP(w, r)
}

func (b *bucket) setFault(f func(http.ResponseWriter, *http.Request) http.ResponseWriter) {
	b.fault.Store(&f)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newBucket returns a store in a new bucket.
func newBucket(t *testing.T) (*bucket, backup.Store) {
	t.Helper()
	t.Setenv("AWS_ACCESS_KEY_ID", "who")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	memory := s3mem.New()
	must(t, memory.CreateBucket("backups"))
	b := &bucket{s3: gofakes3.New(memory).Server()}
	server := httptest.NewTLSServer(b)
	t.Cleanup(server.Close)
	ca := filepath.ToSlash(t.TempDir()) + "/ca.pem"
	must(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	store, err := backup.OpenStore(
		"s3://backups/prod/etcd?region=eu-west-1&path-style=true&ca-file="+ca+"&endpoint="+server.URL,
		backup.Outside{FS: vfs.OS{}, Clock: clock.Real{}},
	)
	must(t, err)
	return b, store
}

// reject responds with an S3 error.
func reject(w http.ResponseWriter, status int, code string) http.ResponseWriter {
	w.WriteHeader(status)
	_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code><Message>no</Message></Error>")
	return nil
}

// brokenBody breaks the connection after some bytes.
type brokenBody struct {
	http.ResponseWriter
	left int
}

func (b *brokenBody) Write(p []byte) (int, error) {
	b.left -= len(p)
	if b.left < 0 {
		panic(http.ErrAbortHandler)
	}
	return b.ResponseWriter.Write(p)
}

// TestS3 writes a multipart base backup and log files, and then restores them. The server rejects every
// third request as too busy, and breaks connections.
func TestS3(t *testing.T) {
	b, s := newBucket(t)
	var requests atomic.Int64
	b.setFault(func(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		n := requests.Add(1)
		if n%3 == 0 {
			return reject(w, http.StatusServiceUnavailable, "SlowDown")
		}
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "snapshot.db") && n%2 == 0 {
			return &brokenBody{w, 5 << 20}
		}
		return w
	})
	member, restore := backuptest.Keys(t)
	c := backuptest.NewCluster(t, 1).Connect(backup.NewRepository(s, member))
	c.ValueBytes = 100_000
	c.Write(200)
	if base := c.Base(); base.StoredBytes < 20<<20 {
		t.Errorf("StoredBytes of the base = %d, want at least 20 MiB", base.StoredBytes)
	}
	for range 3 {
		c.Write(10)
		c.Log()
	}
	c.Now = c.Now.Add(3 * time.Hour)
	c.Write(1)
	c.Log()
	if n, err := c.Writer.Merge(t.Context()); n != 3 || err != nil {
		t.Errorf("Merge() = %d, %v; want 3 log files", n, err)
	}
	must(t, c.Check(t.Context(), backup.NewRepository(s, restore), c.Point()))
}

// TestArchivedObject checks that an object that S3 refuses to return does not make the repository unreadable.
func TestArchivedObject(t *testing.T) {
	b, s := newBucket(t)
	r := backup.NewRepository(s, nil)
	c := backuptest.NewCluster(t, 1).Connect(r)
	c.Base()
	name := c.Point().Generation.String() + "/log/archived"
	_, err := s.Put(t.Context(), name, strings.NewReader("x"))
	must(t, err)
	b.setFault(func(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		if strings.HasSuffix(r.URL.Path, name) {
			return reject(w, http.StatusForbidden, "InvalidObjectState")
		}
		return w
	})
	g, err := r.Generation(t.Context(), 1)
	must(t, errors.Join(err, c.Check(t.Context(), r, c.Point())))
	if len(g.Problems) != 1 || g.Problems[0].Name != name {
		t.Errorf("the problems are %v, want one that names %s", g.Err(), name)
	}
}

// TestPermissions checks that Repository.CheckAccess names the missing permission.
func TestPermissions(t *testing.T) {
	b, s := newBucket(t)
	r := backup.NewRepository(s, nil)
	must(t, r.CheckAccess(t.Context(), 1))
	for permission, denied := range map[string]func(*http.Request) bool{
		"s3:PutObject":    func(r *http.Request) bool { return r.Method == http.MethodPut },
		"s3:GetObject":    func(r *http.Request) bool { return r.Method == http.MethodGet && !r.URL.Query().Has("list-type") },
		"s3:ListBucket":   func(r *http.Request) bool { return r.URL.Query().Has("list-type") },
		"s3:DeleteObject": func(r *http.Request) bool { return r.Method == http.MethodDelete },
	} {
		b.setFault(func(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
			if denied(r) {
				return reject(w, http.StatusForbidden, "AccessDenied")
			}
			return w
		})
		var missing *backup.PermissionError
		if err := r.CheckAccess(t.Context(), 1); !errors.As(err, &missing) || missing.Permission != permission {
			t.Errorf("CheckAccess() without %s = %v, want an error naming that permission", permission, err)
		}
	}
}
