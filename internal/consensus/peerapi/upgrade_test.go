package peerapi

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"go.uber.org/zap"

	"keelson/internal/base"
)

const (
	failingLease = 13 // the batch fails
	slowLease    = 14 // the batch waits for the test
)

// echoLeader renews each lease with its ID as the TTL.
type echoLeader struct {
	recordedMember
	life            context.Context
	arrived, resume chan struct{} // for slowLease
	requests        atomic.Int64  // HTTP requests

	client *Client
	url    string
}

// newEchoLeader starts a leader. The filter, which may be nil, changes the headers of requests as a proxy would.
func newEchoLeader(t *testing.T, filter func(http.Header)) *echoLeader {
	l := &echoLeader{arrived: make(chan struct{}), resume: make(chan struct{})}
	l.life = t.Context()
	h := NewHandler(l, nil, zap.NewNop())
	l.client, l.url = serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.requests.Add(1)
		if filter != nil {
			filter(r.Header)
		}
		h.ServeHTTP(w, r)
	}))
	return l
}

func (l *echoLeader) Context() context.Context { return l.life }

func (l *echoLeader) RenewLeasesHere(_ context.Context, ids []base.LeaseID) ([]int64, error) {
	switch ids[0] {
	case failingLease:
		return nil, errors.New("not the leader")
	case slowLease:
		l.arrived <- struct{}{}
		<-l.resume
	}
	return decodeNumbers[int64](encodeNumbers(ids))
}

func (l *echoLeader) mustRenew(t *testing.T, ids ...base.LeaseID) {
	t.Helper()
	ttls, err := l.client.RenewLeases(t.Context(), l.url, ids)
	if err != nil || !bytes.Equal(encodeNumbers(ttls), encodeNumbers(ids)) {
		t.Fatalf("RenewLeases(%d) = %d, %v; want the IDs as TTLs", ids, ttls, err)
	}
}

// TestUpgradedRenewals checks that batches of any size share one upgraded connection. A stalled machine may let
// the connection expire, so the test only requires that some batches need no request.
func TestUpgradedRenewals(t *testing.T) {
	l := newEchoLeader(t, nil)
	sizes := []int{1, MaxRenewals, 1, 2, 300}
	for i, n := range sizes {
		l.mustRenew(t, slices.Repeat([]base.LeaseID{base.LeaseID(i + 1)}, n)...)
	}
	if got := l.requests.Load(); got > 2 {
		t.Errorf("%d batches took %d HTTP requests, want them to share a connection", len(sizes), got)
	}
}

func TestRenewalsThroughProxy(t *testing.T) {
	l := newEchoLeader(t, func(h http.Header) { h.Del("Upgrade") })
	l.mustRenew(t, 1)
	l.mustRenew(t, 2, 3)
}

// TestUpgradedFailure checks that the leader's error reaches the caller, and that the next batch succeeds.
func TestUpgradedFailure(t *testing.T) {
	l := newEchoLeader(t, nil)
	l.mustRenew(t, 1)
	_, err := l.client.RenewLeases(t.Context(), l.url, []base.LeaseID{failingLease})
	if err == nil || !strings.Contains(err.Error(), "not the leader") {
		t.Errorf("RenewLeases: error %v, want the leader's error", err)
	}
	l.mustRenew(t, 2)
}

// TestUpgradedCancel checks that a stuck batch does not delay other batches, that it ends with its context, and
// that its late response is not taken for the response to a later batch.
func TestUpgradedCancel(t *testing.T) {
	l := newEchoLeader(t, nil)
	l.mustRenew(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	stuck := make(chan error)
	go func() { stuck <- last(l.client.RenewLeases(ctx, l.url, []base.LeaseID{slowLease})) }()
	<-l.arrived
	l.mustRenew(t, 2)
	cancel()
	if err := <-stuck; !errors.Is(err, context.Canceled) {
		t.Errorf("canceled RenewLeases: error %v, want context.Canceled", err)
	}
	close(l.resume)
	l.mustRenew(t, 3)
}

// TestUpgradedOtherLeader checks that a batch never goes to the previous leader's connection.
func TestUpgradedOtherLeader(t *testing.T) {
	previous, next := newEchoLeader(t, nil), newEchoLeader(t, nil)
	previous.mustRenew(t, 1)
	next.client = previous.client
	next.mustRenew(t, 2)
	if got := next.requests.Load(); got != 1 {
		t.Errorf("HTTP requests at the new leader = %d, want 1", got)
	}
}

func TestReadBatchRejects(t *testing.T) {
	for name, b := range map[string][]byte{
		"no leases":       {0, 0},
		"too many leases": append([]byte{4, 1}, make([]byte, (MaxRenewals+1)*numberBytes)...),
		"half an ID":      {0, 1, 0, 0, 0, 0},
	} {
		if ids, err := readBatch(bytes.NewReader(b)); err == nil {
			t.Errorf("readBatch of %s = %d leases, want an error", name, len(ids))
		}
	}
}
