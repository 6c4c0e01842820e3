package repair

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"keelson/internal/clock"
	"keelson/internal/datadir"
	"keelson/internal/keyring"
	"keelson/internal/testing/fakedisk"
	"keelson/internal/vfs"
	"keelson/internal/wal"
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
	return &Manager{Config: Config{
		Enabled: true, FS: disk, Dirs: dirs, WAL: wal.Options{FS: disk, Dir: dirs.WAL, Clock: clock.Real{}, SegmentBytes: 1 << 16},
		Begin: func() { t.Fatal("a repair begins") }, Alive: func() {}, Clock: clock.Real{}, Logger: zap.NewNop(),
	}}
}

// pipes is a listener in memory.
type pipes chan net.Conn

func (p pipes) Addr() net.Addr { return &net.TCPAddr{} }
func (p pipes) Close() error   { close(p); return nil }

func (p pipes) Accept() (net.Conn, error) {
	if c, ok := <-p; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

// agreeWith does steps 2 and 3 with a leader that has 1 MB of data, and needs some time for its hashes.
func agreeWith(t *testing.T, m *Manager, hashing time.Duration) error {
	l := make(pipes)
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = whileProcessing(w, m.Clock, func() error { <-time.After(hashing); return nil })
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
	m.Connect = func() (http.RoundTripper, func()) { return client, client.CloseIdleConnections }
	return m.agree(t.Context(), &job{Peers: []string{"http://leader"}}, startPatience)
}

func TestSlowHashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newManager(t, fakedisk.NewMem())
		var alive atomic.Int32
		m.Alive = func() { alive.Add(1) }
		must(t, agreeWith(t, m, 30*aliveInterval+time.Second))
		if alive.Load() < 30 {
			t.Errorf("%d calls of Alive", alive.Load())
		}
	})
}

func TestNoRoom(t *testing.T) {
	for quota, want := range map[int64]error{1 << 20: vfs.ErrNoSpace, 2 << 20: nil} {
		synctest.Test(t, func(t *testing.T) {
			disk := fakedisk.NewMem()
			disk.SetQuota(quota)
			m := newManager(t, disk)
			err := agreeWith(t, m, 0)
			if _, noJob := disk.Stat(m.jobFile()); !errors.Is(err, want) || (noJob == nil) != (want == nil) {
				t.Errorf("%d bytes: %v; the job: %v", quota, err, noJob)
			}
		})
	}
}

// TestNoSecondTry: the received state is damaged, too. The original files stay.
func TestNoSecondTry(t *testing.T) {
	m := newManager(t, fakedisk.NewMem())
	w, err := wal.Create(m.WAL, wal.AppendMetadata(nil, 1, 2))
	must(t, err)
	must(t, w.Close())
	must(t, m.FS.MkdirAll("/data/"+KeptPrefix+"1"))
	must(t, m.FS.MkdirAll("/data/member/revlog-9"))
	must(t, m.save(&job{Peers: []string{"http://leader"}, Received: "revlog-9"}))
	err = m.Open(t.Context(), func() error { return &wal.CorruptError{} })
	if err == nil || !strings.Contains(err.Error(), "before the last repair was over") || len(m.keptDirs()) != 1 {
		t.Errorf("%v; kept: %v", err, m.keptDirs())
	}
}

// TestOldFilesStay: only another file system or a full one is a reason to delete them.
func TestOldFilesStay(t *testing.T) {
	const kept = "/data/" + KeptPrefix + "1"
	for _, rule := range []fakedisk.Rule{
		{Op: fakedisk.OpRename, Err: syscall.EXDEV},
		{Op: fakedisk.OpRename, Err: vfs.ErrNoSpace}, {Op: fakedisk.OpRename, Err: fs.ErrPermission},
		{Op: fakedisk.OpMkdir, Err: vfs.ErrNoSpace}, {Op: fakedisk.OpMkdir, Err: fs.ErrPermission},
		{Op: fakedisk.OpWrite, Err: vfs.ErrNoSpace}, {Op: fakedisk.OpWrite, Err: fs.ErrPermission},
	} {
		disk := fakedisk.NewFaulty(fakedisk.NewMem())
		m := newManager(t, disk)
		must(t, vfs.WriteFile(disk, "/data/member/old", nil))
		must(t, vfs.WriteFile(disk, "/data/member/"+keyring.FileName, []byte("keys")))
		disk.Inject(rule)
		err := m.moveAway(m.Dirs.Member, kept, func(name string) bool { return name == "old" })
		if err == nil {
			err = m.keep(kept)
		}
		_, notHere := disk.Stat("/data/member/old")
		_, notThere := disk.Stat(kept + "/old")
		if stays := errors.Is(rule.Err, fs.ErrPermission); (err != nil) != stays || (notHere == nil || notThere == nil) != stays {
			t.Errorf("%+v: %v; %v; %v", rule, err, notHere, notThere)
		}
	}
}
