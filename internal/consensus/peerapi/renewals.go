package peerapi

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"

	"keelson/internal/base"
	"keelson/internal/state/lease"
)

// A batch of renewals is a sequence of 1 to MaxRenewals lease IDs. The response has one result for
// each ID, in the same order. IDs and results are big-endian signed 64-bit integers.

// MaxRenewals is the largest number of leases in a batch.
const MaxRenewals = 1024

// A result of a renewal is the TTL in seconds, or one of these values.
const (
	// RenewalNotFound means that the lease does not exist.
	RenewalNotFound = 0
	// RenewalPending means that the leader cannot decide yet and has to be asked again, usually
	// because the lease has expired but is not revoked yet. The rest of the batch does not wait.
	RenewalPending = -1
)

// ErrNoBatches means that a member only renews one lease per request, as etcd does.
var ErrNoBatches = errors.New("the member does not accept batches of lease renewals")

const (
	numberBytes = 8
	binaryType  = "application/octet-stream"
)

func (h *handler) renewals(w http.ResponseWriter, r *http.Request) {
	body, ok := readBody(w, r)
	if !ok {
		return
	}
	ids, err := decodeNumbers[base.LeaseID](body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ttls, err := h.local.RenewLeasesHere(r.Context(), ids)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if r.Header.Get("Upgrade") == renewalProtocol {
		conn, buffered, err := http.NewResponseController(w).Hijack()
		if err == nil {
			h.serveUpgraded(conn, buffered.Reader, ttls)
			return
		}
	}
	send(w, binaryType, encodeNumbers(ttls))
}

// RenewLeases asks the leader to renew 1 to MaxRenewals leases. It returns a result for each lease: the TTL
// in seconds, RenewalNotFound or RenewalPending. If it returns ErrNoBatches, use RenewLease instead.
func (c *Client) RenewLeases(ctx context.Context, url string, ids []base.LeaseID) ([]int64, error) {
	header := idempotent(binaryType)
	if c.renewals.acquire() {
		defer c.renewals.release()
		ttls, ok := c.renewals.renew(ctx, url, ids)
		if ok {
			return ttls, nil
		}
		header.Set("Connection", "Upgrade")
		header.Set("Upgrade", renewalProtocol)
	}
	resp, err := c.roundTrip(ctx, http.MethodPost, url+pathRenewals, header, encodeNumbers(ids))
	if err != nil {
		return nil, err
	}
	conn, writable := resp.Body.(io.ReadWriteCloser)
	if resp.StatusCode == http.StatusSwitchingProtocols && writable && header.Get("Upgrade") != "" {
		return c.renewals.adopt(ctx, url, conn, len(ids))
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		_ = resp.Body.Close() // reading it would not end with ctx
		return nil, fmt.Errorf("POST %s: unexpected change of protocol", url+pathRenewals)
	}
	r, err := readReply("POST "+url+pathRenewals, resp, maxSmallReply)
	switch {
	case err != nil:
		return nil, err
	case r.status == http.StatusNotFound, r.status == http.StatusForbidden: // a proxy may only pass etcd's paths
		return nil, ErrNoBatches
	case r.status != http.StatusOK:
		return nil, r.unexpected()
	}
	ttls, err := decodeRenewals(r.body, len(ids))
	if err != nil {
		return nil, r.invalid("%w", err)
	}
	return ttls, nil
}

// decodeRenewals decodes the response to a batch of n renewals.
func decodeRenewals(b []byte, n int) ([]int64, error) {
	ttls, err := decodeNumbers[int64](b)
	if err != nil {
		return nil, err
	}
	if len(ttls) != n {
		return nil, fmt.Errorf("got %d results for %d leases", len(ttls), n)
	}
	for _, ttl := range ttls {
		if ttl < RenewalPending || ttl > lease.MaxTTL {
			return nil, fmt.Errorf("invalid TTL %d", ttl)
		}
	}
	return ttls, nil
}

func encodeNumbers[T ~int64](numbers []T) []byte {
	return appendNumbers(make([]byte, 0, len(numbers)*numberBytes), numbers)
}

func appendNumbers[T ~int64](b []byte, numbers []T) []byte {
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	return b
}

func decodeNumbers[T ~int64](b []byte) ([]T, error) {
	if len(b) == 0 || len(b)%numberBytes != 0 || len(b) > MaxRenewals*numberBytes {
		return nil, fmt.Errorf("%d bytes are not a batch of 1 to %d renewals", len(b), MaxRenewals)
	}
	numbers := make([]T, len(b)/numberBytes)
	for i := range numbers {
		numbers[i] = T(binary.BigEndian.Uint64(b[i*numberBytes:]))
	}
	return numbers, nil
}
