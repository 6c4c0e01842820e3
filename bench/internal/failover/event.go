package failover

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"time"

	"keelson/bench/internal/proc"
)

// event is a way to lose the leader.
type event struct {
	title string
	gone  bool // the leader's process ends
	// The cause function starts the event without waiting for it to finish. Later errors are sent on the
	// "failed" channel.
	cause func(ctx context.Context, c *proc.Cluster, leader int, failed chan<- error) error
}

var events = map[string]event{
	"kill": {"leader killed (kill -9)", true, func(_ context.Context, c *proc.Cluster, leader int, _ chan<- error) error {
		return c.Members[leader].Signal(syscall.SIGKILL)
	}},
	"stop": {
		"leader stopped gracefully (SIGTERM)",
		true,
		func(_ context.Context, c *proc.Cluster, leader int, _ chan<- error) error {
			return c.Members[leader].Signal(syscall.SIGTERM)
		},
	},
	"move": {"leadership moved (MoveLeader)", false, moveLeader},
}

func moveLeader(ctx context.Context, c *proc.Cluster, leader int, failed chan<- error) error {
	others := c.Others(leader)
	to, err := c.Status(ctx, others[rand.IntN(len(others))])
	if err != nil {
		return err
	}
	client, err := c.Client(leader)
	if err != nil {
		return err
	}
	go func() {
		if _, err := client.MoveLeader(ctx, to.Header.MemberId); err != nil {
			failed <- fmt.Errorf("MoveLeader: %w", err)
		}
	}()
	return nil
}

// tail is how long the clients continue after the cluster has recovered, to find late
// errors.
const tail = 500 * time.Millisecond

// measure causes one event and waits until all members run and clients can write.
func (s *system) measure(ctx context.Context, e event, interval time.Duration) (outage, error) {
	c := s.cluster
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Minute, errors.New("no end within two minutes"))
	defer cancel()
	leader, id, err := c.Leader(ctx)
	if err != nil {
		return outage{}, err
	}
	w, err := startWriters(ctx, c, interval)
	if err != nil {
		return outage{}, err
	}
	defer w.stop()
	if err := w.settle(ctx); err != nil {
		return outage{}, err
	}
	staying := c.Others(leader)
	if !e.gone {
		staying = append(staying, leader)
	}
	failed := make(chan error, 1)
	begin := time.Now()
	if err := e.cause(ctx, c, leader, failed); err != nil {
		return outage{}, err
	}
	newLeader, err := awaitLeader(ctx, c, c.Others(leader), id, failed)
	if err != nil {
		return outage{}, err
	}
	if err := w.awaitSuccess(ctx, staying, begin); err != nil {
		return outage{}, err
	}
	if err := sleep(ctx, tail); err != nil {
		return outage{}, err
	}
	w.stop()
	seen := outage{probes: w.probesSaw(staying, begin), client: w.clientSaw(begin), leader: newLeader.Sub(begin)}
	if e.gone {
		if err := c.Members[leader].WaitEnded(); err != nil {
			return outage{}, err
		}
		if err := c.Restart(ctx, leader); err != nil {
			return outage{}, err
		}
	}
	return seen, nil
}

// awaitLeader waits until one of the given members knows a new leader.
func awaitLeader(
	ctx context.Context,
	c *proc.Cluster,
	members []int,
	old uint64,
	failed <-chan error,
) (time.Time, error) {
	for {
		for _, i := range members {
			if s, err := c.Status(ctx, i); err == nil && s.Leader != 0 && s.Leader != old {
				return time.Now(), nil
			}
		}
		select {
		case err := <-failed:
			return time.Time{}, err
		default:
		}
		if err := c.Err(); err != nil {
			return time.Time{}, err
		}
		if err := sleep(ctx, 5*time.Millisecond); err != nil {
			return time.Time{}, err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
