//go:build unix

package server

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/caller"
	"keelson/internal/server/checkpointer"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/watch"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// benchServer returns a single member with a real disk and clock.
func benchServer(b *testing.B) *Server {
	disk, clk := vfs.OS{}, clock.Real{}
	dir := filepath.ToSlash(b.TempDir())
	for _, d := range []string{"/snap", "/revlog"} {
		must(b, disk.MkdirAll(dir+d))
	}
	log, err := revlog.Create(revlog.Options{FS: disk, Dir: dir + "/revlog", Clock: clk})
	must(b, err)
	kv, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(b, err)
	w, err := wal.Create(wal.Options{FS: disk, Dir: dir + "/wal", Clock: clk}, []byte("meta"))
	must(b, err)
	hub := watch.NewHub(watch.Config{
		Source:           func() watch.SourceView { return kv.View() },
		Clock:            clk,
		Logger:           zap.NewNop(),
		Rand:             rand.New(rand.NewPCG(1, 1)),
		MaxFragmentBytes: 1 << 20,
		ProgressInterval: time.Minute,
	})
	s := New(Config{
		Origin: base.Origin{Reason: base.ReasonBootstrap}, NewGenerationID: func() base.GenerationID { return 1 },
		MemberID:   ownID,
		ClusterID:  5,
		Name:       "m",
		ClientURLs: []string{"http://localhost:2379"},
		Machine: &state.Machine{
			KV:      kv,
			Leases:  lease.NewStore(2),
			Members: membership.NewStore(1),
			Alarms:  alarm.NewStore(),
			Auth:    auth.NewStore(),
		},
		Log:             log,
		WAL:             w,
		Hub:             hub,
		FS:              disk,
		SnapDir:         dir + "/snap",
		Clock:           clk,
		Logger:          zap.NewNop(),
		Metrics:         quiet{},
		Version:         "3.7.1",
		StorageVersion:  "3.7.0",
		ElectionTimeout: time.Second,
		QuotaBytes:      -1,
		MaxRequestBytes: 1 << 20,

		Checkpointing: checkpointer.Policy{Entries: 100000, Bytes: 1 << 30, CatchUpEntries: 5000},
		SlowApply:     time.Second,
	})
	rep, err := replica.New(replica.Config{
		ID: ownID, Log: w, Machine: s.Applier, Snapshots: s.Applier, Transport: noTransport{},
		Clock: clk, Logger: zap.NewNop(),
		Tick: 100 * time.Millisecond, ElectionTicks: 10, HeartbeatTicks: 1, PreVote: true,
		Bootstrap: []replica.Peer{{ID: ownID, Context: []byte(`{"id":4660,"peerURLs":["http://a"],"name":"m"}`)}},
	})
	must(b, err)
	s.Bind(rep)
	hub.Start()
	rep.Start()
	s.Start()
	b.Cleanup(func() {
		hub.Close()
		s.Stop()
		kv.Close()
		must(b, s.Log().Close())
		must(b, w.Close())
	})
	await(b, s.Ready(), "the server to be ready")
	return s
}

// processCPU returns the CPU time of this process.
func processCPU() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkPutBlocking uses one goroutine per client, as grpc-go does.
func BenchmarkPutBlocking(b *testing.B) {
	for _, clients := range []int{1, 64, 1000} {
		b.Run(fmt.Sprint("clients=", clients), func(b *testing.B) {
			s := benchServer(b)
			var reqs []*wire.PutRequest
			for i := range 4096 {
				reqs = append(
					reqs,
					putRequest(b, &pb.PutRequest{Key: fmt.Appendf(nil, "/registry/bench/%08d", i), Value: make([]byte, 256)}),
				)
			}
			var left atomic.Int64
			left.Store(int64(b.N))
			b.ReportAllocs()
			b.ResetTimer()
			cpu := processCPU()
			var wg sync.WaitGroup
			for range clients {
				wg.Go(func() {
					for {
						n := left.Add(-1)
						if n < 0 {
							return
						}
						f, err := caller.Whole(s.Put(caller.Blocking(b.Context()), reqs[n%4096]))
						if err != nil {
							b.Error(err)
							return
						}
						f.Free()
					}
				})
			}
			wg.Wait()
			b.ReportMetric(float64((processCPU()-cpu).Nanoseconds())/float64(b.N), "cpu-ns/op")
		})
	}
}
