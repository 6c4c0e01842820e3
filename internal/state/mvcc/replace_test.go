package mvcc

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/revlog"
)

// copyOf copies the state of m after its last compaction to a store on another disk.
func copyOf(t *testing.T, m *member) *member {
	t.Helper()
	opts := m.opts
	opts.FS, opts.Dir = memfs.NewMem(), "member/"+revlog.ReceivedDirName(7, 0)
	must(t, opts.FS.MkdirAll("member"))
	log, err := revlog.Create(opts)
	must(t, err)
	v := m.View()
	defer v.Release()
	if err := v.Records(func(r revlog.Record) bool {
		_, err = log.Append(&r.Meta, r.KV)
		return err == nil
	}); err != nil {
		t.Fatal(err)
	}
	must(t, err)
	pos := m.Store.Capture()
	pos.CompactRev = pos.Scheduled
	c := &member{t: t, opts: opts, log: log, cfg: m.cfg}
	c.open(pos)
	return c
}

func hashOf(t *testing.T, s *Store, rev int64) KVHash {
	t.Helper()
	h, _, err := s.HashKV(context.Background(), rev)
	must(t, err)
	return h
}

// TestReplace checks that readers continue during the switch, that old views do not change, and that
// writes and compactions continue on the new log. The old log must be deleted after its last view is
// released, and all hashes, including cached ones, must be the sender's.
func TestReplace(t *testing.T) {
	sender, behind := newMember(t), newMember(t)
	write := func(m *member, from, to int) {
		for i := from; i < to; i++ {
			m.put(fmt.Sprintf("key%03d", i%70), fmt.Sprint("value", i))
		}
	}
	write(sender, 0, 300)
	write(behind, 0, 100)
	sender.compact(150)
	sender.compact(200)
	write(sender, 300, 500)
	sender.del("key001")
	sender.hashes.Load().idle.Wait()

	held := behind.View()
	heldHash := hashOf(t, behind.Store, 0)
	stop := make(chan struct{})
	var readers sync.WaitGroup
	readers.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			v := behind.View()
			if _, ok, err := v.KV([]byte("key002")); !ok || err != nil {
				t.Errorf("KV(key002) during the switch = %v, %v; want it to be found", ok, err)
			}
			v.Release()
			if _, _, err := behind.HashKV(context.Background(), 0); err != nil {
				t.Error(err)
			}
		}
	})
	fresh := copyOf(t, sender)
	old, err := behind.Replace(fresh.Store)
	if err != nil || old != behind.log {
		t.Fatal(err)
	}
	behind.log, fresh.Store = fresh.log, nil
	close(stop)
	readers.Wait()

	for _, rev := range []int64{0, 150, 200, 201, 350} {
		if got, want := hashOf(t, behind.Store, rev), hashOf(t, sender.Store, rev); got != want {
			t.Errorf("revision %d: hash %+v, the sender has %+v", rev, got, want)
		}
	}
	if held.Revision() != 101 || held.Keys() != 70 || heldHash.Revision != 101 {
		t.Fatalf("a view from before has changed: %d, %d keys", held.Revision(), held.Keys())
	}
	gone := old.Retire()
	if _, ok, err := held.KV([]byte("key001")); !ok || err != nil {
		t.Fatalf("KV(key001) in the old view = %v, %v; want it to be found", ok, err)
	}
	held.Release()
	<-gone

	for _, m := range []*member{sender, behind} {
		m.put("after", "x")
		m.compact(m.Revision())
		m.hashes.Load().idle.Wait()
	}
	at := sender.Revision()
	if got, want := hashOf(t, behind.Store, at), hashOf(t, sender.Store, at); got != want {
		t.Errorf("hash %+v after writing on, the sender has %+v", got, want)
	}
	behind.opts = fresh.opts
	behind.reopen()
	if got, want := hashOf(t, behind.Store, at), hashOf(t, sender.Store, at); got != want {
		t.Errorf("hash %+v after a restart, the sender has %+v", got, want)
	}
}

// TestReplaceByOlder checks that a snapshot with a lower revision is rejected.
func TestReplaceByOlder(t *testing.T) {
	m := newMember(t)
	m.put("a", "1")
	older := copyOf(t, m)
	m.put("a", "2")
	if _, err := m.Replace(older.Store); err == nil {
		t.Fatal("Replace with an older store succeeded, want an error")
	}
	if kv, ok, err := m.View().KV([]byte("a")); !ok || err != nil || len(kv) == 0 {
		t.Fatalf("KV(a) after the rejected Replace = %v, %v; want it to be found", ok, err)
	}
}
