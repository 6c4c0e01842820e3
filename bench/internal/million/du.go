package million

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"keelson/bench/internal/load"
)

// du measures how long it takes to count all keys. It also measures 500 puts per second, alternately with and
// without a count running.
func (b *bench) du(ctx context.Context) error {
	var quiet, busy, walls, cpus []time.Duration
	for range 15 {
		before, err := b.m.CPU()
		if err != nil {
			return err
		}
		begin := time.Now()
		if err := b.pacedPuts(ctx, &busy, func() error { return b.countKeys(ctx) }); err != nil {
			return err
		}
		took := time.Since(begin)
		after, err := b.m.CPU()
		if err != nil {
			return err
		}
		walls, cpus = append(walls, took), append(cpus, after-before)
		if err := b.pacedPuts(ctx, &quiet, func() error { time.Sleep(took); return nil }); err != nil {
			return err
		}
	}
	fmt.Printf(
		"du                      %8.2f s, %.2f s server CPU with the puts (medians of %d)\n",
		load.Median(walls).Seconds(),
		load.Median(cpus).Seconds(),
		len(walls),
	)
	fmt.Printf(
		"put p50 / p99           %8.2f / %.2f ms quiet, %.2f / %.2f ms during du (%d and %d puts)\n",
		load.Ms(
			load.Quantile(quiet, 0.5),
		),
		load.Ms(load.Quantile(quiet, 0.99)),
		load.Ms(load.Quantile(busy, 0.5)),
		load.Ms(load.Quantile(busy, 0.99)),
		len(quiet),
		len(busy),
	)
	return nil
}

// pacedPuts sends a put every 2 ms, one at a time, until the given function returns. It appends each put's
// latency to the slice.
func (b *bench) pacedPuts(ctx context.Context, latencies *[]time.Duration, during func() error) error {
	done := make(chan error, 1)
	go func() { done <- during() }()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for {
		begin := time.Now()
		if _, err := b.c.Put(ctx, "/put/paced", b.value()); err != nil {
			return errors.Join(err, <-done)
		}
		*latencies = append(*latencies, time.Since(begin))
		select {
		case err := <-done:
			return err
		case <-tick.C:
		}
	}
}

func (b *bench) countKeys(ctx context.Context) error {
	req, err := http.NewRequestWithContext(
		ctx,
		http.MethodPost,
		b.m.ClientURL+"/keelson/v1/Usage",
		strings.NewReader(`{"fresh":true}`),
	)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("du, which only Keelson has: %s: %s", resp.Status, body)
	}
	return err
}
