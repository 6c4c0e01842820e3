package readsvc

import (
	"context"
	"errors"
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
	expect := func(ctx context.Context, key string, want error) {
		t.Helper()
		if err := c.await(ctx, &pageCache{}, []byte(key)); !errors.Is(err, want) {
			t.Errorf("%s get: got error %v, want %v", key, err, want)
		}
	}
	expect(t.Context(), "cold", nil)
	c.waiting <- struct{}{}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	expect(ctx, "warm", nil)
	expect(ctx, "cold", errs.ErrRawCanceled)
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
