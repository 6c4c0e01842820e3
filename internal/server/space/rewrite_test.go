package space

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
)

// releasing simulates the effect that checkpoints have on a store's files.
type releasing struct {
	Checkpoints
	kv  *mvcc.Store
	log *revlog.Log
}

func (r releasing) Take(context.Context, int) error {
	r.kv.Renew()
	r.kv.Publish()
	r.log.Retain(r.log.Capture())
	return nil
}

// TestRewriteOnAFullDisk checks that two concurrent rewrites free half of a full disk, even though computing the
// compaction's hash takes a long time.
func TestRewriteOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Error(err)
			}
		}
		disk := memfs.NewMem()
		log, err := revlog.Create(
			revlog.Options{
				FS:           disk,
				Dir:          "revlog",
				Clock:        clock.Real{},
				SegmentBytes: 32 << 10,
				TailBytes:    4 << 10,
				Inline:       true,
			},
		)
		must(err)
		defer func() { must(log.Close()) }()
		core, _ := observer.New(zap.InfoLevel)
		kv, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.New(core, zap.Hooks(func(e zapcore.Entry) error {
			if e.Message == "storing new hash" {
				<-time.After(time.Minute)
			}
			return nil
		}))}, mvcc.EmptyPosition())
		must(err)
		defer kv.Close()
		for i := range 600 {
			tx := kv.Begin()
			must(tx.Put(fmt.Append(nil, i%2*i), make([]byte, 1000), 0))
			tx.End()
		}
		kv.Publish()
		must(kv.Compact(kv.Revision()))
		for more := true; more; {
			more, err = kv.CompactStep(1000)
			must(err)
		}
		disk.SetQuota(disk.UsedBytes())
		m := &Manager{
			cfg:       Config{Member: &member{log: log}, KV: kv, Checkpoints: releasing{kv: kv, log: log}, Logger: zap.NewNop()},
			rewriting: make(chan struct{}, 1),
		}
		var both sync.WaitGroup
		for range 2 {
			both.Go(func() {
				_, err := m.rewrite(t.Context(), func() (float64, func(int)) { return anyDeadShare, nil })
				must(err)
			})
		}
		both.Wait()
		if st := log.Stats(); st.Bytes > st.LiveBytes+32<<10 {
			t.Errorf("the log has %d bytes, of which %d are live; want at most 32 KiB of garbage",
				st.Bytes, st.LiveBytes)
		}
	})
}
