package console

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
)

const (
	scrapeStep = 5 * time.Second
	// keptSamples is one day of samples, which take about 2 MB for each member.
	keptSamples = int(24 * time.Hour / scrapeStep)
	// maxSteps limits the length of a returned series. Older values are omitted.
	maxSteps = 1440
	// toleratedFailures is how many scrapes in a row may fail before an error replaces the member's series.
	toleratedFailures = 2
)

// scraper records the time series of etcd members, which keep none themselves, by reading their /metrics. It
// starts reading a member when its series are first requested, so it sends nothing to a Keelson cluster.
type scraper struct {
	tls   *tls.Config // nil if the client has no TLS settings
	clock clock.Clock

	mu      sync.Mutex
	members map[string]*scraped // by endpoint
}

// scraped holds the samples of one member.
type scraped struct {
	last   etcdMetrics
	err    error             // why the last scrape failed
	failed int               // how many scrapes in a row have failed
	end    int64             // the number of the step after the last sample, counted from the Unix epoch
	series map[string]values // each ends at end
}

// run scrapes the members every scrapeStep until ctx is done.
func (s *scraper) run(ctx context.Context) {
	ticker := s.clock.NewTicker(scrapeStep)
	defer ticker.Stop()
	// Steps are counted from the start, so that a late tick does not skip one step and repeat the next.
	start := s.clock.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C():
		}
		elapsed := time.Duration(s.clock.Now().UnixNano() - start.UnixNano()).Round(scrapeStep)
		step := start.Add(elapsed).UnixMilli() / scrapeStep.Milliseconds()
		s.mu.Lock()
		members := maps.Clone(s.members)
		s.mu.Unlock()
		var scrapes sync.WaitGroup
		for endpoint, m := range members {
			scrapes.Go(func() {
				metrics, err := s.scrape(ctx, endpoint)
				s.mu.Lock()
				defer s.mu.Unlock()
				m.add(step, metrics, err)
			})
		}
		scrapes.Wait()
	}
}

// scrape reads the metrics at a client endpoint, which has any of the forms that etcdctl accepts.
func (s *scraper) scrape(ctx context.Context, endpoint string) (etcdMetrics, error) {
	ctx, cancel := context.WithTimeout(ctx, scrapeStep/2)
	defer cancel()
	scheme, address, hasScheme := strings.Cut(endpoint, "://")
	if !hasScheme {
		scheme, address = "", endpoint
	}
	transport := &http.Transport{TLSClientConfig: s.tls.Clone(), DisableKeepAlives: true}
	host := strings.TrimSuffix(address, "/")
	if scheme == "unix" || scheme == "unixs" {
		host = "localhost"
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", address)
		}
	} else {
		transport.Proxy = http.ProxyFromEnvironment
	}
	url := "http://" + host + "/metrics"
	if scheme == "https" || scheme == "unixs" || scheme != "http" && s.tls != nil {
		url = "https://" + host + "/metrics"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return etcdMetrics{}, err
	}
	response, err := transport.RoundTrip(request) // follows no redirects
	if err != nil {
		return etcdMetrics{}, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return etcdMetrics{}, fmt.Errorf("HTTP status %d", response.StatusCode)
	}
	return parseEtcdMetrics(response.Body, s.clock.Now())
}

// add records the outcome of a scrape. Steps without a sample become gaps.
func (m *scraped) add(step int64, metrics etcdMetrics, err error) {
	m.err = err
	if err != nil {
		m.last = etcdMetrics{}
		m.failed++
		return
	}
	m.failed = 0
	if step < m.end { // the clock was set back
		clear(m.series)
	}
	sample := metrics.valuesSince(m.last)
	added := int(min(max(step+1-m.end, 1), int64(keptSamples)))
	for name, old := range m.series {
		old = append(old, slices.Repeat(values{float32(math.NaN())}, added)...)
		m.series[name] = old[max(len(old)-keptSamples, 0):]
	}
	for name, v := range sample {
		if !(v >= 0 && v <= math.MaxFloat32) { // also true for NaN
			continue
		}
		if m.series[name] == nil {
			m.series[name] = values{0}
		}
		m.series[name][len(m.series[name])-1] = float32(v)
	}
	m.last, m.end = metrics, step+1
}

// series responds to a SeriesRequest in place of the etcd member at an endpoint.
func (s *scraper) series(endpoint string, q *keelsonv1.SeriesRequest, to *keelsonv1.SeriesResponse) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.members[endpoint]
	if m == nil {
		m = &scraped{series: map[string]values{}}
		s.members[endpoint] = m
	}
	if m.failed > toleratedFailures {
		text := fmt.Sprintf("The console cannot read /metrics from %s: %v.", endpoint, m.err)
		return &apiError{http.StatusOK, "failed", printable(text)}
	}
	m.fill(to, max(q.StepMs/scrapeStep.Milliseconds(), 1))
	return nil
}

// fill sets the series of a response, with the given number of samples in each step. A step has the highest of its
// latencies and the mean of its other values. The last step may be incomplete.
func (m *scraped) fill(to *keelsonv1.SeriesResponse, perStep int64) {
	first := m.end
	for _, samples := range m.series {
		first = min(first, m.end-int64(len(samples)))
	}
	end := (m.end + perStep - 1) / perStep
	from := max(first/perStep, end-maxSteps)
	to.StepMs = perStep * scrapeStep.Milliseconds()
	to.FromUnixMs = from * to.StepMs
	for _, name := range slices.Sorted(maps.Keys(m.series)) {
		samples, isLatency := m.series[name], strings.HasSuffix(name, "_p50") || strings.HasSuffix(name, "_p99")
		start := m.end - int64(len(samples))
		series := &keelsonv1.TimeSeries{Name: name}
		for step := from; step < end; step++ {
			var sum, highest, n float32
			for i := max(step*perStep, start); i < min((step+1)*perStep, m.end); i++ {
				if v := samples[i-start]; !isNaN(v) {
					sum, highest, n = sum+v, max(highest, v), n+1
				}
			}
			value := sum / n // NaN if there are no samples
			if isLatency && n > 0 {
				value = highest
			}
			series.Values = append(series.Values, value)
		}
		to.Series = append(to.Series, series)
	}
}

// keepOnly forgets the members whose endpoints are not listed.
func (s *scraper) keepOnly(endpoints []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.members, func(endpoint string, _ *scraped) bool { return !slices.Contains(endpoints, endpoint) })
}
