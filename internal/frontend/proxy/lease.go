package proxy

import (
	"context"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base/memory"
	"keelson/internal/frontend/grpcserver"
)

// leaseService implements etcdserverpb.Lease.
type leaseService struct {
	pb.UnsafeLeaseServer
	// The direct client is used for renewals, and for grants because the client library cannot request a lease ID.
	direct pb.LeaseClient
	// The lease client may apply a namespace, which matters for attached keys.
	lease clientv3.Lease
}

// LeaseGrant forwards the request.
func (s *leaseService) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return s.direct.LeaseGrant(forCluster(ctx), r)
}

// LeaseRevoke forwards the request.
func (s *leaseService) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	resp, err := s.lease.Revoke(forCluster(ctx), clientv3.LeaseID(r.ID))
	return (*pb.LeaseRevokeResponse)(resp), toStatus(err)
}

// LeaseTimeToLive returns attached keys in the namespace.
func (s *leaseService) LeaseTimeToLive(
	ctx context.Context,
	r *pb.LeaseTimeToLiveRequest,
) (*pb.LeaseTimeToLiveResponse, error) {
	var opts []clientv3.LeaseOption
	if r.Keys {
		opts = append(opts, clientv3.WithAttachedKeys())
	}
	resp, err := s.lease.TimeToLive(forCluster(ctx), clientv3.LeaseID(r.ID), opts...)
	if err != nil {
		return nil, toStatus(err)
	}
	return &pb.LeaseTimeToLiveResponse{
		Header: resp.ResponseHeader, ID: int64(resp.ID), TTL: resp.TTL, GrantedTTL: resp.GrantedTTL, Keys: resp.Keys,
	}, nil
}

// LeaseLeases returns all leases, of all namespaces.
func (s *leaseService) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return s.direct.LeaseLeases(forCluster(ctx), r)
}

// maxRenewalBatch limits the renewals of one client stream that are forwarded together. Further renewals
// wait in the client. A batch fits into the smallest HTTP/2 flow control window, so sending it never
// waits for responses to be read.
const maxRenewalBatch = 1024

// LeaseKeepAlive forwards every renewal and returns the member's responses in order.
//
// Clients never share a stream to the cluster, because a member handles the renewals of a stream
// one after another and ends the stream at the first error. Each batch gets a new stream, so an idle
// client holds no stream and does not notice when a member restarts.
func (s *leaseService) LeaseKeepAlive(client pb.Lease_LeaseKeepAliveServer) error {
	grpcserver.KeepWindow(client.Context())
	ctx, cancel := context.WithCancel(forCluster(client.Context()))
	defer cancel()
	requests := make(chan int64, maxRenewalBatch)
	receiveID := func() (int64, error) { // a request may also have unknown fields of any size
		r, err := client.Recv()
		return r.GetID(), err
	}
	var receiveErr error
	go func() { // ends with this call
		defer close(requests)
		receiveErr = receiveAll(ctx, receiveID, requests)
	}()
	for first := range requests {
		batch := []int64{first}
		for len(requests) > 0 && len(batch) < maxRenewalBatch {
			batch = append(batch, <-requests)
		}
		if err := s.renew(ctx, batch, client); err != nil {
			return err
		}
	}
	return toStatus(receiveErr)
}

// renew forwards one batch of renewals and sends the responses to the client.
// Renewals never wait for memory, because leases would expire meanwhile.
func (s *leaseService) renew(ctx context.Context, batch []int64, client pb.Lease_LeaseKeepAliveServer) error {
	const renewalBytes = 2 * structBytes // grpc-go buffers each request and each response separately
	account, bytes := memory.FromContext(ctx), upstreamStreamBytes+renewalBytes*len(batch)
	account.Add(memory.Requests, bytes)
	defer account.Add(memory.Requests, -bytes)
	cluster, err := s.direct.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	for _, id := range batch {
		if cluster.Send(&pb.LeaseKeepAliveRequest{ID: id}) != nil {
			break // Recv returns the reason
		}
	}
	if err := cluster.CloseSend(); err != nil {
		return err
	}
	for {
		r, err := cluster.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := client.Send(r); err != nil {
			return err
		}
	}
}
