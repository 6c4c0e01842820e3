package server

import (
	"context"
	"testing"

	"keelson/internal/base/errs"
)

// pageCache is a fake page cache that holds every key except "cold". It counts how often it is queried.
type pageCache struct{ asked int }

func (p *pageCache) Prefetch(key []byte) bool {
	p.asked++
	return string(key) != "cold"
}

func (*pageCache) Await([]byte) {}

// TestColdReadIsCanceled checks that a get that is queued behind other cold gets returns when its call is canceled.
func TestColdReadIsCanceled(t *testing.T) {
	c := coldReads{waiting: make(chan struct{}, 1)}
	c.took(2 * slowGet)
	must(t, c.await(t.Context(), &pageCache{}, []byte("cold")))
	c.waiting <- struct{}{}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	must(t, c.await(ctx, &pageCache{}, []byte("warm")))
	wantErr(t, "cold get", c.await(ctx, &pageCache{}, []byte("cold")), errs.ErrRawCanceled)
}

func TestColdReads(t *testing.T) {
	var c coldReads
	expect := func(after string, checks int) {
		t.Helper()
		var cache pageCache
		for range 2 * checksAfterCold {
			if c.isCold(&cache, []byte("warm")) {
				t.Fatal("isCold of a cached value = true, want false")
			}
			c.took(slowGet)
		}
		if cache.asked != checks {
			t.Errorf("%d checks after %s, want %d", cache.asked, after, checks)
		}
	}
	expect("the start", 0)
	c.took(2 * slowGet)
	expect("a slow get", checksAfterSlow)
	c.took(2 * slowGet)
	if !c.isCold(&pageCache{}, []byte("cold")) {
		t.Error("isCold of a value that is only on disk = false, want true")
	}
	c.took(2 * slowGet)
	expect("a cold get", checksAfterCold)
}
