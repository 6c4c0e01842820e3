package peerapi

import (
	"context"
	"fmt"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

// RenewLease asks the leader to renew a lease and returns its TTL in seconds. errs.ErrLeaseNotFound
// is final. If the other member is not the leader or is lagging, the error is not from package errs.
func (c *Client) RenewLease(ctx context.Context, url string, id base.LeaseID) (ttl int64, err error) {
	body, err := proto.Marshal(&pb.LeaseKeepAliveRequest{ID: int64(id)})
	if err != nil {
		return 0, err
	}
	r, err := c.askLease(ctx, url+pathLeases, body, maxSmallReply)
	if err != nil {
		return 0, err
	}
	var resp pb.LeaseKeepAliveResponse
	if err := proto.Unmarshal(r.body, &resp); err != nil {
		return 0, r.invalid("%w", err)
	}
	if resp.ID != int64(id) {
		return 0, r.invalid("it is about lease %s, not %s", base.LeaseID(resp.ID), id)
	}
	return resp.TTL, nil
}

// LeaseTimeToLive asks the leader for the remaining time of a lease. If the keys argument is true, the
// reply also lists the attached keys. It returns the same errors as RenewLease.
func (c *Client) LeaseTimeToLive(ctx context.Context, url string, id base.LeaseID, keys bool) (LeaseTTLReply, error) {
	body, err := wrap(&pb.LeaseTimeToLiveRequest{ID: int64(id), Keys: keys})
	if err != nil {
		return LeaseTTLReply{}, err
	}
	r, err := c.askLease(ctx, url+pathLeaseInternal, body, maxLeaseReply)
	if err != nil {
		return LeaseTTLReply{}, err
	}
	resp, err := decodeTimeToLive(r.body)
	if err != nil {
		return LeaseTTLReply{}, r.invalid("%w", err)
	}
	if resp.ID != id {
		return LeaseTTLReply{}, r.invalid("it is about lease %s, not %s", resp.ID, id)
	}
	return resp, nil
}

func decodeTimeToLive(b []byte) (LeaseTTLReply, error) {
	inner, ok := unwrap(b)
	if !ok {
		return LeaseTTLReply{}, fmt.Errorf("%d bytes without a lease in them", len(b))
	}
	var resp pb.LeaseTimeToLiveResponse
	if err := proto.Unmarshal(inner, &resp); err != nil {
		return LeaseTTLReply{}, err
	}
	return LeaseTTLReply{
		ID:         base.LeaseID(resp.ID),
		TTL:        resp.TTL,
		GrantedTTL: resp.GrantedTTL,
		Keys:       resp.Keys,
	}, nil
}

// idempotent returns the headers of a POST that is safe to repeat. The nil idempotency key, which is not sent,
// lets net/http retry when the peer has just closed an idle connection, as etcd does after five seconds.
func idempotent(contentType string) http.Header {
	return http.Header{"X-Idempotency-Key": nil, "Content-Type": {contentType}}
}

// askLease posts a request about one lease.
func (c *Client) askLease(ctx context.Context, url string, body []byte, limit int64) (*reply, error) {
	r, err := c.send(ctx, http.MethodPost, url, idempotent("application/protobuf"), body, limit)
	switch {
	case err != nil:
		return nil, err
	case r.rejectedWith(http.StatusNotFound, textLeaseNotFound):
		return nil, errs.ErrLeaseNotFound
	case r.status != http.StatusOK:
		return nil, r.unexpected()
	}
	return r, nil
}
