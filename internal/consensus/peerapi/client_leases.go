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
// is final. If the other member does not lead or lags, the error is not of package errs.
func (c *Client) RenewLease(ctx context.Context, url string, id base.LeaseID) (ttl int64, err error) {
	body, err := proto.Marshal(&pb.LeaseKeepAliveRequest{ID: int64(id)})
	if err != nil {
		return 0, err
	}
	r, err := c.askLease(ctx, url+pathLeases, body, maxSmallReply)
	if err != nil {
		return 0, err
	}
	var answer pb.LeaseKeepAliveResponse
	if err := proto.Unmarshal(r.body, &answer); err != nil {
		return 0, r.wrong("%w", err)
	}
	if answer.ID != int64(id) {
		return 0, r.wrong("it is about lease %s, not %s", base.LeaseID(answer.ID), id)
	}
	return answer.TTL, nil
}

// LeaseTimeToLive asks the leader for the remaining time of a lease, with the
// keys attached to it if keys is set. Errors are those of RenewLease.
func (c *Client) LeaseTimeToLive(ctx context.Context, url string, id base.LeaseID, keys bool) (LeaseTTLReply, error) {
	body, err := wrap(&pb.LeaseTimeToLiveRequest{ID: int64(id), Keys: keys})
	if err != nil {
		return LeaseTTLReply{}, err
	}
	r, err := c.askLease(ctx, url+pathLeaseInternal, body, maxLeaseReply)
	if err != nil {
		return LeaseTTLReply{}, err
	}
	answer, err := decodeTimeToLive(r.body)
	if err != nil {
		return LeaseTTLReply{}, r.wrong("%w", err)
	}
	if answer.ID != id {
		return LeaseTTLReply{}, r.wrong("it is about lease %s, not %s", answer.ID, id)
	}
	return answer, nil
}

func decodeTimeToLive(b []byte) (LeaseTTLReply, error) {
	inner, ok := unwrap(b)
	if !ok {
		return LeaseTTLReply{}, fmt.Errorf("%d bytes without a lease in them", len(b))
	}
	var answer pb.LeaseTimeToLiveResponse
	if err := proto.Unmarshal(inner, &answer); err != nil {
		return LeaseTTLReply{}, err
	}
	return LeaseTTLReply{
		ID:         base.LeaseID(answer.ID),
		TTL:        answer.TTL,
		GrantedTTL: answer.GrantedTTL,
		Keys:       answer.Keys,
	}, nil
}

// postIdempotent posts a request. The empty idempotency key lets net/http repeat it when an idle
// connection was just closed. etcd closes those after five seconds. The key is not sent.
func (c *Client) postIdempotent(ctx context.Context, url, kind string, body []byte, limit int64) (*reply, error) {
	header := http.Header{"X-Idempotency-Key": nil}
	header.Set("Content-Type", kind)
	return c.send(ctx, http.MethodPost, url, header, body, limit)
}

// askLease posts a request about one lease.
func (c *Client) askLease(ctx context.Context, url string, body []byte, limit int64) (*reply, error) {
	r, err := c.postIdempotent(ctx, url, "application/protobuf", body, limit)
	switch {
	case err != nil:
		return nil, err
	case r.refusedWith(http.StatusNotFound, textLeaseNotFound):
		return nil, errs.ErrLeaseNotFound
	case r.status != http.StatusOK:
		return nil, r.unexpected()
	}
	return r, nil
}
