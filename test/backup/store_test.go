package backup

import (
	"bytes"
	"encoding/pem"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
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

// content returns records of random bytes, which do not compress.
func content(t *testing.T, records, valueBytes int) *etcddb.Content {
	rng := rand.NewChaCha8([32]byte{1})
	var all [][]byte
	for i := range records {
		kv := &mvccpb.KeyValue{
			Key: []byte{'k', byte(i >> 8), byte(i)}, Value: make([]byte, valueBytes),
			CreateRevision: int64(i + 2), ModRevision: int64(i + 2), Version: 1,
		}
		_, _ = rng.Read(kv.Value)
		b, err := proto.Marshal(kv)
		must(t, err)
		all = append(all, b)
	}
	return &etcddb.Content{
		Applied:        9,
		AppliedTerm:    2,
		ConfState:      []byte(`{"voters":[1]}`),
		CompactRev:     -1,
		StorageVersion: "3.7.0",
		ClusterVersion: "3.7.0",
		Members:        []etcddb.Member{{ID: 1, JSON: []byte(`{"id":1,"peerURLs":["http://localhost:2380"],"name":"m1"}`)}},
		Records: func(yield func(base.Revision, bool, []byte) bool) error {
			for i, b := range all {
				if !yield(base.Revision{Main: int64(i + 2)}, false, b) {
					break
				}
			}
			return nil
		},
	}
}

// begin is the time of revision 0. The revision advances by one every second.
var begin = time.Date(2026, 12, 18, 2, 0, 0, 0, time.UTC)

// back writes a base backup that covers the revisions through upTo, followed by log files of 10 revisions
// each, ending at the given last revision.
func back(t *testing.T, r *backup.Repository, c *etcddb.Content, upTo, last int64) backup.Manifest {
	t.Helper()
	must(t, r.Claim(t.Context()))
	first := *c
	first.Records = func(yield func(base.Revision, bool, []byte) bool) error {
		return c.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
			return rev.Main <= upTo && yield(rev, tombstone, payload)
		})
	}
	m, err := r.WriteBase(
		t.Context(),
		backup.BaseInfo{Member: 1, Revision: upTo, CompactRevision: -1, Time: begin.Add(time.Duration(upTo) * time.Second)},
		func(w io.Writer) error {
			p, err := etcddb.NewPlan(t.Context(), &first)
			if err != nil {
				return err
			}
			return p.Write(t.Context(), w)
		},
	)
	must(t, err)
	must(t, r.WriteManifest(t.Context(), m))
	for from := upTo + 1; from <= last; from += 10 {
		f := backup.LogFile{Base: m.Base, From: from, To: from + 9, Time: begin.Add(time.Duration(from+9) * time.Second)}
		_, err := r.WriteLog(t.Context(), f, func(w *backup.LogWriter) error {
			var failed error
			err := c.Records(func(rev base.Revision, _ bool, payload []byte) bool {
				if rev.Main >= f.From && rev.Main <= f.To {
					failed = w.Record(&revlog.Record{Meta: revlog.Meta{Rev: rev, Create: rev.Main, Version: 1}, KV: payload})
				}
				return failed == nil
			})
			return errors.Join(err, failed)
		})
		must(t, err)
	}
	return m
}

func newRepository(t *testing.T, s backup.Store) (*backup.Repository, []age.Identity) {
	id, err := age.GenerateX25519Identity()
	must(t, err)
	return &backup.Repository{Store: s, Cluster: 0xabc, Recipients: backup.Recipients{id.Recipient()}}, []age.Identity{id}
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
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "base.db") && n%2 == 0 {
			return &brokenBody{w, 5 << 20}
		}
		return w
	})
	r, ids := newRepository(t, s)
	c := content(t, 330, 100_000)
	m := back(t, r, c, 301, 331)
	if m.StoredBytes < 28<<20 {
		t.Errorf("StoredBytes of the base = %d, want at least 28 MiB", m.StoredBytes)
	}
	reader, err := backup.NewReader(t.Context(), s, ids)
	must(t, err)
	if n, err := r.Merge(t.Context(), reader.Catalog, begin.Add(3*time.Hour)); n != 3 || err != nil {
		t.Errorf("%d log files were merged, %v", n, err)
	}
	reader, err = backup.NewReader(t.Context(), s, ids)
	must(t, err)
	state, err := reader.Open(t.Context(), reader.Latest(), vfs.OS{}, t.TempDir()+"/s")
	must(t, err)
	var got, want bytes.Buffer
	must(t, state.WriteSnapshot(t.Context(), &got))
	p, err := etcddb.NewPlan(t.Context(), c)
	must(t, err)
	must(t, p.Write(t.Context(), &want))
	if !bytes.HasPrefix(got.Bytes(), want.Bytes()) {
		t.Errorf("the %d restored bytes do not start with the %d original bytes", got.Len(), want.Len())
	}
	must(t, state.Close())
	other := backup.Repository{Store: s, Cluster: 0xdef}
	if err := other.Claim(t.Context()); err == nil || !strings.Contains(err.Error(), "belongs to cluster abc") {
		t.Errorf("Claim() by another cluster = %v, want \"belongs to cluster abc\"", err)
	}
}

// TestPermissions checks that Repository.Check names the missing permission.
func TestPermissions(t *testing.T) {
	b, s := newBucket(t)
	r := &backup.Repository{Store: s, Cluster: 1}
	must(t, r.Check(t.Context()))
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
		if err := r.Check(t.Context()); !errors.As(err, &missing) || missing.Permission != permission {
			t.Errorf("Check() without %s = %v, want an error naming that permission", permission, err)
		}
	}
}
