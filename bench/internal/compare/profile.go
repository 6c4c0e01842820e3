package compare

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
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
		go func() {
			profile, err := s.cluster.Members[leader].CPUProfile(ctx, o.warmUp()+o.duration)
			if err == nil {
				err = os.WriteFile(file, profile, 0o644)
			}
			done <- err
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
