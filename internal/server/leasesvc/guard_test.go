package leasesvc

import (
	"context"
	"errors"
	"slices"
	"testing"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/peerapi"
)

func TestPanicWhileForwardingFailsOnlyTheRenewals(t *testing.T) {
	m := &Manager{}
	m.cfg.Peers = struct{ Peers }{} // each call panics
	m.cfg.Clock = clock.Real{}
	m.cfg.Guard = &lifecycle.Guard{Logger: zap.NewNop(), Count: func() {}}
	ids := []base.LeaseID{1, 2}

	ctx, cancel := context.WithCancel(t.Context())
	b := &batch{ids: ids, cancel: cancel, done: make(chan struct{})}
	m.sendBatch(ctx, "http://leader", b, nil)
	<-b.done
	if !errors.Is(b.err, lifecycle.ErrPanicked) {
		t.Errorf("error of the batch = %v, want %v", b.err, lifecycle.ErrPanicked)
	}

	got := m.forwardSingly(t.Context(), "http://leader", ids)
	if want := []int64{peerapi.RenewalPending, peerapi.RenewalPending}; !slices.Equal(got, want) {
		t.Errorf("results of single renewals = %v, want %v", got, want)
	}
}
