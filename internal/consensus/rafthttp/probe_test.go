package rafthttp

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/clock"
)

// probedPeer responds to probes, except during an outage, and records when they arrive.
type probedPeer struct {
	start    time.Time
	down, up time.Duration

	mu      sync.Mutex
	seconds []int
}

func (p *probedPeer) RoundTrip(*http.Request) (*http.Response, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := time.Since(p.start)
	p.seconds = append(p.seconds, int(at.Seconds()))
	if at >= p.down && at < p.up {
		return nil, errors.New("no network")
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"OK":true}`))}, nil
}

// TestProbesWithNewConnectionsAreFew checks that the stream's prober leaves out probes while the peer is healthy, and
// still reports an outage at the same times as the prober that leaves out none.
func TestProbesWithNewConnectionsAreFew(t *testing.T) {
	for name, want := range map[string][]int{
		probeStream:   {4, 32, 64, 68, 72},
		probePipeline: {4, 8, 12, 16, 20, 24, 28, 32, 36, 40, 44, 48, 52, 56, 60, 64, 68, 72, 76},
	} {
		synctest.Test(t, func(t *testing.T) {
			core, logs := observer.New(zap.WarnLevel)
			tr := New(Config{ID: 1, ClusterID: testCluster, Version: "3.7.1", Raft: newRecorder(),
				Snapshots: &stateKeeper{}, Metrics: newCounts(), Clock: clock.Real{}, Logger: zap.New(core)})
			remote := &probedPeer{start: time.Now(), down: 40 * time.Second, up: 70 * time.Second}
			b := newProber(newPeer(tr, 2, mustURLs(t, "http://peer:1")), name)
			b.client = remote
			tr.spawn("peer-prober", b.run)
			<-time.After(78 * time.Second)
			tr.Stop()
			if !slices.Equal(remote.seconds, want) {
				t.Errorf("%s probed at seconds %v, want %v", name, remote.seconds, want)
			}
			var reported []int
			for _, line := range logs.FilterMessage("prober detected unhealthy status").All() {
				reported = append(reported, int(line.Time.Sub(remote.start).Seconds()))
			}
			if !slices.Equal(reported, []int{65, 70}) {
				t.Errorf("%s reported the outage at seconds %v, want [65 70]", name, reported)
			}
		})
	}
}
