package compare

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"keelson/bench/internal/proc"
)

// profile runs one more turn of each system and saves a CPU profile of the leader.
func (o *options) profile(ctx context.Context, w work, name string, systems []*system) error {
	if o.profiles == "" {
		return nil
	}
	if err := os.MkdirAll(o.profiles, 0o755); err != nil {
		return err
	}
	for _, s := range systems {
		leader, _, err := s.cluster.Leader(ctx)
		if err != nil {
			return err
		}
		file := filepath.Join(o.profiles, strings.ReplaceAll(name, "/", "-")+"."+s.name+".pprof")
		done := make(chan error, 1)
		seconds := max(1, int((o.warmUp() + o.duration).Seconds()))
		go func() {
			done <- fetch(ctx, s.cluster.Members[leader], fmt.Sprintf("/debug/pprof/profile?seconds=%d", seconds), file)
		}()
		s.profiled = true
		_, err = w.run(ctx, s)
		s.profiled = false
		if fetched := <-done; fetched != nil {
			// There is no profile if the workload restarts the server.
			fmt.Printf("  ! no profile of %s: %v\n", s.name, fetched)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func fetch(ctx context.Context, m *proc.Member, path, file string) error {
	url := m.ClientURL + path
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	res, err := m.HTTP().Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		return err
	}
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", res.Status, b)
	}
	return os.WriteFile(file, b, 0o644)
}
