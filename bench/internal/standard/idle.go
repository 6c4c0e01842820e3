package standard

import (
	"context"
	"time"

	"keelson/bench/internal/load"
)

const idleValueBytes = 512

// measureIdle writes keys to all clusters, leaves them alone, and then measures them at the same time. One second
// counts as one operation.
func (b *bench) measureIdle(ctx context.Context, r row, clusters []*cluster) (map[string]*Figures, error) {
	if err := b.loadBeforeIdle(ctx, r, clusters); err != nil {
		return nil, err
	}
	if err := load.Sleep(ctx, b.IdleAfter); err != nil {
		return nil, err
	}
	tallies := make([]tally, len(clusters))
	for i, c := range clusters {
		memory, err := c.anonymousMB()
		if err != nil {
			return nil, err
		}
		tallies[i].memory = memory
	}
	for range b.Rounds {
		err := load.Each(len(clusters), len(clusters), func(i int) error {
			from, err := clusters[i].usage()
			if err != nil {
				return err
			}
			begin := time.Now()
			if err := load.Sleep(ctx, 8*b.Turn); err != nil {
				return err
			}
			to, err := clusters[i].usage()
			tallies[i].add(from, to, time.Since(begin).Seconds())
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	figures := map[string]*Figures{}
	for i, c := range clusters {
		figures[c.name] = tallies[i].figures()
	}
	return figures, nil
}

// loadBeforeIdle writes the keys with one put each, and disconnects. The clusters take turns, so that their loads end
// at nearly the same time.
func (b *bench) loadBeforeIdle(ctx context.Context, r row, clusters []*cluster) error {
	const portions = 10
	var writers []func(first int) error
	for _, c := range clusters {
		s := b.newSession(r, c)
		defer s.close()
		clients, err := s.dialAll()
		if err != nil {
			return err
		}
		writers = append(writers, func(first int) error {
			return load.Each(b.IdleKeys/portions, len(clients), func(i int) error {
				_, err := clients[i%len(clients)].Put(ctx, key(first+i), load.RandomValue(idleValueBytes))
				return err
			})
		})
	}
	for portion := range portions {
		for _, write := range writers {
			if err := write(portion * b.IdleKeys / portions); err != nil {
				return err
			}
		}
	}
	return nil
}
