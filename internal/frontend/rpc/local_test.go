package rpc

import (
	"context"
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/config"
)

// invoke makes a local call and decodes its response into resp.
func (r *running) invoke(ctx context.Context, method string, req, resp proto.Message) (metadata.MD, error) {
	raw, err := proto.Marshal(req)
	if err != nil {
		return nil, err
	}
	got, trailer, err := r.local.Invoke(peer.NewContext(ctx, &peer.Peer{Addr: &net.TCPAddr{}}), method, raw)
	if err != nil {
		return trailer, err
	}
	encoded, err := got.AppendTo(nil)
	if err != nil {
		return trailer, err
	}
	return trailer, proto.Unmarshal(encoded, resp)
}

// TestLocalCallsMatchRemoteCalls makes each call over gRPC and in process, and compares the results and the counters.
func TestLocalCallsMatchRemoteCalls(t *testing.T) {
	key := []byte("k")
	calls := []struct {
		method    string
		req, resp proto.Message
	}{
		{"/etcdserverpb.KV/Range", &pb.RangeRequest{Key: key}, &pb.RangeResponse{}},
		{"/etcdserverpb.KV/Range", &pb.RangeRequest{Key: key, Serializable: true}, &pb.RangeResponse{}},
		{"/etcdserverpb.KV/Range", &pb.RangeRequest{}, &pb.RangeResponse{}},
		{"/etcdserverpb.KV/Put", &pb.PutRequest{Key: key}, &pb.PutResponse{}},
		{"/etcdserverpb.KV/DeleteRange", &pb.DeleteRangeRequest{Key: key}, &pb.DeleteRangeResponse{}},
		{"/etcdserverpb.KV/Txn", &pb.TxnRequest{}, &pb.TxnResponse{}},
		{"/etcdserverpb.KV/Compact", &pb.CompactionRequest{Revision: 2}, &pb.CompactionResponse{}},
		{"/etcdserverpb.Lease/LeaseGrant", &pb.LeaseGrantRequest{TTL: 5}, &pb.LeaseGrantResponse{}},
		{"/etcdserverpb.Lease/LeaseLeases", &pb.LeaseLeasesRequest{}, &pb.LeaseLeasesResponse{}},
		{"/etcdserverpb.Maintenance/Status", &pb.StatusRequest{}, &pb.StatusResponse{}},
	}
	members := map[string]func() *fakeMember{
		"healthy": func() *fakeMember { return &fakeMember{} },
		"failing": func() *fakeMember { return &fakeMember{err: errs.ErrTimeout} },
		"learner": func() *fakeMember { return &fakeMember{learner: true} },
		"full":    func() *fakeMember { return &fakeMember{quotaErr: errs.ErrNoSpace} },
	}
	for name, member := range members {
		remote, local := serve(t, member()), serve(t, member())
		for _, c := range calls {
			want, got := proto.Clone(c.resp), proto.Clone(c.resp)
			var wantTrailer metadata.MD
			wantErr := remote.conn.Invoke(t.Context(), c.method, c.req, want, grpc.Trailer(&wantTrailer))
			trailer, err := local.invoke(t.Context(), c.method, c.req, got)
			if !proto.Equal(got, want) || !proto.Equal(status.Convert(err).Proto(), status.Convert(wantErr).Proto()) {
				t.Errorf("%s member, %s: got %v, %v; want %v, %v", name, c.method, got, err, want, wantErr)
			}
			if got, want := trailer[config.VersionHeader], wantTrailer[config.VersionHeader]; len(got) != len(want) {
				t.Errorf("%s member, %s: got version trailer %q, want %q", name, c.method, got, want)
			}
			for _, counter := range []string{c.method + " received", c.method + " sent", "bytes received", "bytes sent"} {
				if got, want := local.counters.get(counter), remote.counters.get(counter); got != want {
					t.Errorf("%s member, %s: counter %q is %d, want %d", name, c.method, counter, got, want)
				}
			}
		}
	}
}
