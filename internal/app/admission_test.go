package app

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/server/admission"
	"keelson/internal/telemetry/observability"
)

// TestLimitsFile checks what a client sees as the limits file goes from valid to invalid to empty.
func TestLimitsFile(t *testing.T) {
	disk := memfs.NewMem()
	write := func(text string) { must(t, vfs.WriteFile(disk, "limits.yaml", []byte(text))) }
	write("limits: [{name: jobs, match: {address: 127.0.0.1, prefix: /jobs/}, size: 1kB, watchers: 1}]")
	m := startSized(t, disk, Sizes{}, func(c *config.Config) { c.Admission.LimitsFile = "limits.yaml" })
	defer stopMember(t, m)
	n := &Node{cfg: m.cfg, out: m.out, member: m}
	n.buildGRPC()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	go func() { _ = n.grpc.Serve(l) }()
	defer n.grpc.Stop()
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()

	tryPut := func(key, want string) {
		t.Helper()
		var trailer metadata.MD
		_, err := pb.NewKVClient(
			conn,
		).Put(
			ctx,
			&pb.PutRequest{Key: []byte(key), Value: make([]byte, 600)},
			grpc.Trailer(&trailer),
		)
		if got := strings.Join(
			trailer["keelson-reason"],
			"",
		); got != want ||
			err != nil && !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
			t.Fatalf("put %s: %v, reason %q, want %q", key, err, got, want)
		}
	}
	until := func(done func(*keelsonv1.AdmissionResponse) bool) {
		t.Helper()
		for {
			a, err := keelsonv1.NewOperationsClient(conn).Admission(ctx, &keelsonv1.AdmissionRequest{})
			must(t, err)
			if done(a) {
				return
			}
			<-m.out.Clock.NewTimer(patience / 1000).C()
		}
	}
	const full = `limit "jobs": size of 1.0 kB`
	put(t, m, "/jobs/a", strings.Repeat("v", 600)) // as through another member
	until(func(a *keelsonv1.AdmissionResponse) bool { return a.Limits[0].SizeBytes > 600 })
	tryPut("/jobs/a", "")
	tryPut("/jobs/b", full)
	tryPut("/other", "")

	watching, endWatch := context.WithCancel(ctx)
	defer endWatch()
	stream, err := pb.NewWatchClient(conn).Watch(watching)
	must(t, err)
	create := func(key string, id int64) *pb.WatchRequest {
		return &pb.WatchRequest{
			RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key), WatchId: id}},
		}
	}
	for i, step := range []struct {
		send   *pb.WatchRequest
		reason string
	}{
		{create("/other", 1), ""},
		{create("/jobs/a", 1), "duplicate"},
		{create("/jobs/a", 2), ""},
		{create("/jobs/b", 3), `limit "jobs": 1 watchers`},
		{
			&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 2}}},
			"",
		},
		{create("/jobs/b", 4), ""},
	} {
		must(t, stream.Send(step.send))
		r, err := stream.Recv()
		must(t, err)
		if !strings.Contains(r.CancelReason, step.reason) || step.reason == "" && r.CancelReason != "" {
			t.Fatalf("watch request %d: response = %v, want cancel reason %q", i, r, step.reason)
		}
	}
	endWatch()
	until(func(a *keelsonv1.AdmissionResponse) bool { return a.Limits[0].Watchers == 0 })

	write("limits:\n- nam: jobs")
	until(func(a *keelsonv1.AdmissionResponse) bool { return strings.HasPrefix(a.LimitsError, "line 2") })
	tryPut("/jobs/b", full)
	write("limits: []")
	until(func(a *keelsonv1.AdmissionResponse) bool { return a.LimitsError == "" })
	tryPut("/jobs/b", "")
}

// TestAdmissionIsReported checks that a rejection is counted and logged.
func TestAdmissionIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, registry := config.Default(), prometheus.NewRegistry()
		cfg.DataDir = dataDir
		core, logs := observer.New(zap.WarnLevel)
		m, err := StartMember(t.Context(), &cfg, Outside{
			FS:      memfs.NewMem(),
			Clock:   clock.Real{},
			Logger:  zap.New(core),
			Metrics: observability.NewMetrics(registry, observability.MetricsOptions{}),
			Rand:    rand.New(rand.NewPCG(1, 2)),
			LockDB:  noEtcd,
			Getenv:  keyIn,
		})
		must(t, err)
		defer stopMember(t, m)
		must(t, awaitReady(m))
		m.Server.Queues.SetRules(
			admission.ParseLimits([]byte("limits: [{name: a, match: {address: 10.0.0.1}, requests: 1/s}]")),
		)
		ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}})
		for i := range 3 {
			if _, err := (request{wire.KindLeaseGrant, &pb.LeaseGrantRequest{TTL: 60}}).send(
				ctx,
				t,
				m,
			); (err == nil) != (i == 0) {
				t.Errorf("lease grant %d: got error %v, want only the first grant to succeed", i, err)
			}
		}
		pass(2 * time.Second)
		all, err := registry.Gather()
		must(t, err)
		var rejected float64
		for _, f := range all {
			for _, series := range f.Metric {
				if f.GetName() == "keelson_admission_refused_total" {
					rejected += series.Counter.GetValue()
				}
			}
		}
		if lines := logs.FilterMessageSnippet("rejected a request").Len(); rejected != 2 || lines != 1 {
			t.Errorf("%v refusals in the metrics, %d in the log", rejected, lines)
		}
	})
}
