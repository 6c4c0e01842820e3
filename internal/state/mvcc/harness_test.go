package mvcc

import (
	"errors"
	"fmt"
	"testing"

	"go.uber.org/zap"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/storage/revlog"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// member is a store on a simulated disk, with support for checkpoints and restarts.
type member struct {
	t    testing.TB
	opts revlog.Options
	cfg  Config
	log  *revlog.Log
	*Store
}

// newMember returns a member with small segments and tails, so that a few hundred records fill several of them.
func newMember(t testing.TB) *member {
	return newMemberOpts(t, revlog.Options{FS: memfs.NewMem(), SegmentBytes: 4 << 10, TailBytes: 512})
}

func newMemberOpts(t testing.TB, opts revlog.Options) *member {
	t.Helper()
	_, simulated := opts.FS.(*memfs.Mem)
	opts.NoSync = !simulated // on the simulated disk, syncs are free and power can fail
	if opts.Dir == "" {
		opts.Dir = "revlog"
	}
	must(t, opts.FS.MkdirAll(opts.Dir))
	log, err := revlog.Create(opts)
	must(t, err)
	m := &member{t: t, opts: opts, log: log}
	m.cfg = Config{Log: log, Logger: zap.NewNop()}
	m.open(EmptyPosition())
	t.Cleanup(m.close)
	return m
}

func (m *member) open(p Position) {
	m.t.Helper()
	m.cfg.Log, m.cfg.FS, m.cfg.IndexFile = m.log, m.opts.FS, m.indexFile()
	s, err := Open(m.cfg, p)
	if err != nil {
		m.t.Fatal(err)
	}
	m.Store = s
}

func (m *member) close() {
	if m.Store == nil {
		return
	}
	m.Store.Close()
	m.Store = nil
	if err := m.log.Close(); err != nil {
		m.t.Errorf("close the log: %v", err)
	}
}

// checkpoint is the content of a checkpoint file.
type checkpoint struct {
	position Position
	manifest revlog.Manifest
	coded    []byte // the manifest
}

func (m *member) checkpoint() checkpoint {
	m.t.Helper()
	c := m.capture()
	m.sync(&c)
	return c
}

// capture does the applier's part of a checkpoint.
func (m *member) capture() checkpoint {
	return checkpoint{position: m.Store.Capture(), manifest: m.log.Capture()}
}

// sync does the background part of a checkpoint.
func (m *member) sync(c *checkpoint) {
	m.t.Helper()
	if err := m.log.SyncTo(c.manifest); err != nil {
		m.t.Fatal(err)
	}
	c.coded = c.manifest.AppendTo(nil)
}

// indexFile is the name of the index file.
func (m *member) indexFile() string { return m.opts.Dir + "/keys.index" }

// writeImage writes an index file.
func (m *member) writeImage(im Image) {
	m.t.Helper()
	if _, err := im.Write(m.opts.FS, m.indexFile(), func(int) error { return nil }); err != nil {
		m.t.Fatal(err)
	}
}

// restart closes the member and opens it from a checkpoint.
func (m *member) restart(c checkpoint) {
	m.t.Helper()
	m.close()
	m.start(c)
}

// crash simulates a power failure and reopens the member from a checkpoint, using the data that survived on disk.
func (m *member) crash(c checkpoint, seed uint64) {
	m.t.Helper()
	disk := m.opts.FS.(*memfs.Mem).Crash(memfs.CrashRandom, seed)
	m.Store.Close()
	m.Store = nil
	if err := m.log.Close(); err != nil && !errors.Is(err, memfs.ErrPowerLost) {
		m.t.Fatal(err)
	}
	m.opts.FS = disk
	m.start(c)
}

func (m *member) start(c checkpoint) {
	m.t.Helper()
	manifest, err := revlog.ParseManifest(c.coded)
	if err != nil {
		m.t.Fatal(err)
	}
	if m.log, err = revlog.Open(m.opts, manifest); err != nil {
		m.t.Fatal(err)
	}
	m.open(c.position)
}

func (m *member) reopen() {
	m.t.Helper()
	m.restart(m.checkpoint())
}

// put writes one key in its own transaction and batch.
func (m *member) put(key, value string) {
	m.t.Helper()
	tx := m.Begin()
	if err := tx.Put([]byte(key), []byte(value), 0); err != nil {
		m.t.Fatal(err)
	}
	tx.End()
	m.Publish()
}

func (m *member) del(key string) bool {
	m.t.Helper()
	tx := m.Begin()
	ok, err := tx.Delete([]byte(key))
	if err != nil {
		m.t.Fatal(err)
	}
	tx.End()
	m.Publish()
	return ok
}

// compact runs a compaction to completion, including computing its hash.
func (m *member) compact(rev int64) {
	m.t.Helper()
	if err := m.Compact(rev); err != nil {
		m.t.Fatalf("compact %d: %v", rev, err)
	}
	m.finish(100)
}

func (m *member) finish(slice int) {
	m.t.Helper()
	m.Publish()
	for more := true; more; {
		var err error
		if more, err = m.CompactStep(slice); err != nil {
			m.t.Fatalf("compact step: %v", err)
		}
	}
	m.hashes.Load().idle.Wait()
}

// show formats a payload for the scenario texts.
func show(payload []byte) string {
	var kv wire.KeyValueView
	if err := kv.UnmarshalWire(payload); err != nil {
		return err.Error()
	}
	s := fmt.Sprintf("%s=%q create=%d mod=%d version=%d", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version)
	if kv.Lease != 0 {
		s += fmt.Sprintf(" lease=%d", kv.Lease)
	}
	return s
}

func revlogOptions(segmentBytes int64) revlog.Options {
	return revlog.Options{FS: memfs.NewMem(), SegmentBytes: segmentBytes}
}
