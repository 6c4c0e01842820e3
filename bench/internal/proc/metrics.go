package proc

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Metric returns the sum of all series of the named metric, or 0 if there are none.
func (m *Member) Metric(ctx context.Context, name string) (float64, error) {
	b, err := m.fetch(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	return sumOf(string(b), name)
}

// CPUProfile returns a CPU profile of the given length, which is rounded down to seconds. The member needs the
// setting enable-pprof.
func (m *Member) CPUProfile(ctx context.Context, length time.Duration) ([]byte, error) {
	return m.fetch(ctx, fmt.Sprintf("/debug/pprof/profile?seconds=%d", max(1, int(length.Seconds()))))
}

func (m *Member) fetch(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.ClientURL+path, nil)
	if err != nil {
		return nil, err
	}
	res, err := m.HTTP().Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s: %s", m.Name, path, res.Status)
	}
	return io.ReadAll(res.Body)
}

// sumOf adds up the series of the named metric in text, which is in the Prometheus text format.
func sumOf(text, name string) (sum float64, err error) {
	for line := range strings.Lines(text) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || rest[0] != ' ' && rest[0] != '{' {
			continue
		}
		v, err := strconv.ParseFloat(strings.TrimSpace(rest[strings.LastIndexByte(strings.TrimSpace(rest), ' ')+1:]), 64)
		if err != nil {
			return 0, fmt.Errorf("metric %s: %w", name, err)
		}
		sum += v
	}
	return sum, nil
}
