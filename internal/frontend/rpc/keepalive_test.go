package rpc

import (
	"fmt"
	"io"
	"runtime"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

func TestKeepAlive(t *testing.T) {
	m := &fakeMember{}
	m.ttl = func(id base.LeaseID) (int64, error) {
		switch id {
		case 1:
			return 60, nil
		case 2:
			return 0, fmt.Errorf("renew: %w", errs.ErrLeaseNotFound)
		}
		return 0, errs.ErrTimeoutWaitAppliedIndex
	}
	r := serve(t, m)
	open := func() pb.Lease_LeaseKeepAliveClient {
		stream, err := pb.NewLeaseClient(r.conn).LeaseKeepAlive(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return stream
	}
	renew := func(stream pb.Lease_LeaseKeepAliveClient, id int64) (*pb.LeaseKeepAliveResponse, error) {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			t.Fatal(err)
		}
		return stream.Recv()
	}

	stream := open()
	if resp, err := renew(stream, 1); err != nil || resp.ID != 1 || resp.TTL != 60 || resp.Header.Revision != 3 {
		t.Fatalf("renew = %v, %v; want lease 1 with TTL 60 at revision 3", resp, err)
	}
	if resp, err := renew(stream, 2); err != nil || resp.ID != 2 || resp.TTL != 0 {
		t.Fatalf("renewal of an unknown lease = %v, %v; want ID 2 with TTL 0", resp, err)
	}
	// Requests that were sent before the client half-closes still get responses.
	for range 3 {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}); err != nil {
			t.Fatal(err)
		}
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if resp, err := stream.Recv(); err != nil || resp.TTL != 60 {
			t.Fatalf("Recv = %v, %v; want TTL 60", resp, err)
		}
	}
	if _, err := stream.Recv(); err != io.EOF { //nolint:errorlint // as the stream interface documents
		t.Fatalf("Recv after half-close: got error %v, want EOF", err)
	}

	_, err := renew(open(), 3)
	wantError(t, err, errs.ErrTimeoutWaitAppliedIndex)

	// An invalid request ends the stream, after the responses to earlier requests.
	raw, err := r.conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true},
		"/etcdserverpb.Lease/LeaseKeepAlive", grpc.ForceCodecV2(rawCodec{}))
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range [][]byte{{8, 1}, {8, 1}, {0xff}} {
		if err := raw.SendMsg(&b); err != nil {
			t.Fatal(err)
		}
	}
	var b []byte
	for range 2 {
		if err := raw.RecvMsg(&b); err != nil {
			t.Fatal(err)
		}
	}
	if err := raw.RecvMsg(&b); status.Code(err) != codes.Internal {
		t.Errorf("RecvMsg after a malformed message: got error %v, want code Internal", err)
	}
}

// TestKeepAliveLeaderLost checks that the stream also ends while it waits for the client.
func TestKeepAliveLeaderLost(t *testing.T) {
	m := &fakeMember{ttl: func(base.LeaseID) (int64, error) { return 1, nil }}
	r := serve(t, m)
	stream, err := pb.NewLeaseClient(
		r.conn,
	).LeaseKeepAlive(
		metadata.AppendToOutgoingContext(t.Context(), "hasleader", "true"),
	)
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	m.mu.Lock()
	lost := m.lost
	m.mu.Unlock()
	lost()
	_, err = stream.Recv()
	wantError(t, err, errs.ErrNoLeader)
}

// TestKeepAliveBacklog checks that a client that sends renewals faster than they are served is slowed
// down, keeps its stream, and gets all responses in order.
func TestKeepAliveBacklog(t *testing.T) {
	const (
		renewals = 40_000
		// The backlog is bounded by maxRenewalsWaiting and one flow-control window of requests.
		maxBacklog = maxRenewalsWaiting + (64<<10)/7
	)
	var sent atomic.Int64
	backlog := make(chan struct{})
	m := &fakeMember{ttl: func(id base.LeaseID) (int64, error) {
		<-backlog
		for range 20 { // stay slower than the client
			if sent.Load() < renewals {
				runtime.Gosched()
			}
		}
		return int64(id), nil
	}}
	stream, err := pb.NewLeaseClient(serve(t, m).conn).LeaseKeepAlive(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for id := int64(1); id <= renewals; id++ {
			if stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) != nil {
				return
			}
			if sent.Add(1) == 2*maxRenewalsWaiting {
				close(backlog)
			}
		}
	}()
	for id := int64(1); id <= renewals; id++ {
		resp, err := stream.Recv()
		if err != nil || resp.ID != id || resp.TTL != id {
			t.Fatalf("response %d = %v, %v; want that ID and TTL", id, resp, err)
		}
	}
	if got := m.largestRenewal.Load(); got < 2 || got > maxBacklog {
		t.Errorf("largest batch of renewals = %d, want 2 to %d", got, maxBacklog)
	}
}
