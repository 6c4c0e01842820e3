package repair

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newManager(t *testing.T, disk vfs.FS) *Manager {
	dirs := datadir.Of("/data", "")
	must(t, disk.MkdirAll(dirs.Checkpoints))
	must(t, disk.MkdirAll(dirs.WAL))
	return &Manager{cfg: Config{
		Enabled:  true,
		FS:       disk,
		Dirs:     dirs,
		WAL:      wal.Options{FS: disk, Dir: dirs.WAL, Clock: clock.Real{}, SegmentBytes: 1 << 16},
		Transfer: transfer.Options{SegmentBytes: 1 << 16},
		Begin:    func() { t.Fatal("a repair began unexpectedly") },
		Alive:    func() {},
		Clock:    clock.Real{},
		Logger:   zap.NewNop(),
	}}
}

// pipes is an in-memory listener.
type pipes chan net.Conn

func (p pipes) Addr() net.Addr { return &net.TCPAddr{} }
func (p pipes) Close() error   { close(p); return nil }

func (p pipes) Accept() (net.Conn, error) {
	if c, ok := <-p; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

// agreeWith calls Manager.agree against a leader that has 1 MB of data and takes a while to compare hashes.
func agreeWith(t *testing.T, m *Manager, hashing time.Duration) error {
	l := make(pipes)
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = whileProcessing(w, m.cfg.Clock, func() error { <-time.After(hashing); return nil })
		w.Header().Set(headerBytes, "1000000")
		_, _ = w.Write([]byte("{}"))
	})}
	go func() { _ = s.Serve(l) }()
	defer s.Close()
	client := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		l <- far
		return near, nil
	}}
	m.cfg.Connect = func() (http.RoundTripper, func()) { return client, client.CloseIdleConnections }
	return m.agree(t.Context(), &job{Peers: []string{"http://leader"}}, startPatience)
}

func TestSlowHashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newManager(t, memfs.NewMem())
		var alive atomic.Int32
		m.cfg.Alive = func() { alive.Add(1) }
		must(t, agreeWith(t, m, 30*aliveInterval+time.Second))
		if alive.Load() < 30 {
			t.Errorf("Alive was called %d times, want at least 30", alive.Load())
		}
	})
}

// TestNoSpace checks that a repair does not begin unless the old files and the new ones fit.
func TestNoSpace(t *testing.T) {
	for _, c := range []struct {
		name           string
		quota, raftLog int64
		want           error
	}{
		{"enough", 2 << 20, 0, nil},
		{"no space for the snapshot", 1 << 20, 0, vfs.ErrNoSpace},
		{"no space for the next segments", 1_300_000, 0, vfs.ErrNoSpace},
		{"no space for a copy of the raft log", 3 << 20, 1 << 20, vfs.ErrNoSpace},
	} {
		synctest.Test(t, func(t *testing.T) {
			disk := memfs.NewMem()
			m := newManager(t, disk)
			must(t, vfs.WriteFile(disk, m.cfg.Dirs.WAL+"/"+firstSegment, make([]byte, c.raftLog)))
			disk.SetQuota(c.quota)
			err := agreeWith(t, m, 0)
			if !errors.Is(err, c.want) {
				t.Errorf("%s: agree returned %v, want %v", c.name, err, c.want)
			}
			if _, err := disk.Stat(m.jobFile()); (err == nil) != (c.want == nil) {
				t.Errorf("%s: Stat of the job returned %v; want a job only if the repair begins", c.name, err)
			}
		})
	}
}

// TestNoSecondTry checks that the original files are kept if the received snapshot is also damaged.
func TestNoSecondTry(t *testing.T) {
	m := newManager(t, memfs.NewMem())
	w, err := wal.Create(m.cfg.WAL, wal.AppendMetadata(nil, 1, 2))
	must(t, err)
	must(t, w.Close())
	must(t, m.cfg.FS.MkdirAll("/data/"+datadir.ReplacedPrefix+"1"))
	must(t, m.cfg.FS.MkdirAll("/data/member/revlog-9"))
	must(t, m.save(&job{Peers: []string{"http://leader"}, Received: "revlog-9"}))
	err = m.Open(t.Context(), func() error { return &wal.CorruptError{} })
	if err == nil || !strings.Contains(err.Error(), "before the last repair was over") ||
		len(m.cfg.Dirs.Replaced(m.cfg.FS)) != 1 {
		t.Errorf("Open() = %v, replaced directories %v; want an unfinished-repair error and one directory",
			err, m.cfg.Dirs.Replaced(m.cfg.FS))
	}
}

// TestPeersWithEmptyCheckpoint checks that the flags name the peers if the only readable checkpoint was taken before
// the first entry was applied, and therefore lists no members.
func TestPeersWithEmptyCheckpoint(t *testing.T) {
	m := newManager(t, memfs.NewMem())
	m.cfg.Peers = []string{"http://other"}
	sections, err := state.NewMachine(1, 1).Sections(nil)
	must(t, err)
	_, err = checkpoint.Write(m.files(), m.cfg.Dirs.Checkpoints, &checkpoint.Checkpoint{Revision: 1, Sections: sections})
	must(t, err)
	if got := m.knownPeers(); !slices.Equal(got, m.cfg.Peers) {
		t.Errorf("knownPeers() = %q, want %q", got, m.cfg.Peers)
	}
}
