package compare

import (
	"context"
	"errors"
	"fmt"
	"time"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

func threeStage(o *options) stage {
	const keys, size = 10_000, 256
	n := pick(o.clients > 0, o.clients, 1000)
	goals := []goal{{of: cpu, bound: 1. / 3}, {of: rate, bound: 2}}
	return stage{
		name: "three", members: 3,
		fill: func(ctx context.Context, s *system) error {
			_, err := s.fill(ctx, keyPrefix, keys, size)
			return err
		},
		works: []work{
			{
				name:  fmt.Sprintf("put-leader-%d-clients", n),
				goals: goals,
				run: func(ctx context.Context, s *system) (turn, error) {
					leader, err := s.leader(ctx)
					if err != nil {
						return nil, err
					}
					l := s.closed(n)
					l.Addrs, l.Next, l.Check = []string{leader}, s.nextPut(keys, size), checkHeader
					return s.loaded(ctx, l)
				},
			},
			{name: "fail-over", per: "kill of the leader", oneClient: true, run: failOver},
		},
	}
}

// failOver kills the leader and measures the time until the first successful write that began after the kill.
// It attempts a write on each remaining member every 10 ms.
func failOver(ctx context.Context, s *system) (turn, error) {
	const every, limit, wait = 10 * time.Millisecond, 5 * time.Second, time.Minute
	place, _, err := s.cluster.Leader(ctx)
	if err != nil {
		return nil, err
	}
	var tries []*load.Paced
	defer func() {
		for _, p := range tries {
			p.Stop()
		}
	}()
	for _, i := range s.cluster.Others(place) {
		c, err := proc.Dial(s.cluster.Members[i].ClientURL)
		if err != nil {
			return nil, err
		}
		defer c.Close()
		if _, err := c.Put(ctx, "/fail-over", "connected"); err != nil {
			return nil, err
		}
		tries = append(tries, load.StartPaced(ctx, every, limit, func(ctx context.Context) error {
			_, err := c.Put(ctx, "/fail-over", "v")
			return err
		}))
	}
	if err := sleep(ctx, 300*time.Millisecond); err != nil {
		return nil, err
	}
	killed := time.Now()
	if err := s.cluster.Members[place].Kill(); err != nil {
		return nil, err
	}
	var back time.Time
	for back.IsZero() {
		if time.Since(killed) > wait {
			return nil, errors.New("no write worked within a minute")
		}
		if err := sleep(ctx, every); err != nil {
			return nil, err
		}
		for _, p := range tries {
			for _, try := range p.Since(killed) {
				if try.Err == nil && try.Begin.After(killed) && (back.IsZero() || try.End.Before(back)) {
					back = try.End
				}
			}
		}
	}
	if err := s.cluster.Restart(ctx, place); err != nil {
		return nil, err
	}
	// Let the restarted member catch up before the next kill.
	if err := sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	return turn{seconds: back.Sub(killed).Seconds()}, nil
}
