package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// leader returns the member that reports itself as leader in the newest term, or nil if there is none.
func (c *cluster) leader(ctx context.Context) *member {
	var best *member
	term := uint64(0)
	for _, m := range c.present() {
		s, err := c.status(ctx, m)
		if err == nil && s.Leader == s.Header.MemberId && s.RaftTerm > term {
			best, term = m, s.RaftTerm
		}
	}
	return best
}

// status returns the status of one member, which may be stopped or paused.
func (c *cluster) status(ctx context.Context, m *member) (*pb.StatusResponse, error) {
	if m.mustNotRespond() {
		return nil, errors.New("it is not running")
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn := c.conn(m)
	defer conn.Close()
	return pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
}

func (m *member) mustNotRespond() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.paused || !m.runningLocked()
}

// moveLeader transfers the leadership to another member.
func (c *cluster) moveLeader(ctx context.Context, from, to *member) error {
	s, err := c.status(ctx, to)
	if err != nil {
		return fmt.Errorf("status of %s: %w", to.name, err)
	}
	conn := c.conn(from)
	defer conn.Close()
	_, err = pb.NewMaintenanceClient(conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: s.Header.MemberId})
	return err
}

// victim returns the leader half of the time, and a random member otherwise.
func (c *cluster) victim(ctx context.Context) *member {
	ms := c.present()
	m := ms[c.rng.IntN(len(ms))]
	if c.rng.IntN(2) == 0 {
		if l := c.leader(ctx); l != nil {
			return l
		}
	}
	return m
}

// millis returns a random duration between the two bounds, which are in milliseconds.
func (c *cluster) millis(from, to int) time.Duration {
	return time.Duration(from+c.rng.IntN(to-from)) * time.Millisecond
}
