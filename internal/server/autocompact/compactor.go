package autocompact

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/leader"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// Config is the configuration of a Compactor.
type Config struct {
	Policy Policy
	KV     *mvcc.Store
	Leader *leader.Tracker
	Member Member
	Clock  clock.Clock
	Life   *lifecycle.Group
	Logger *zap.Logger
}

// Member is the interface through which a Compactor uses the member that it belongs to.
type Member interface {
	// ProposeAsLeader proposes a request, provided that this member is the leader in the given term, and waits until
	// the request is applied.
	ProposeAsLeader(ctx context.Context, term base.Term, kind wire.Kind, m proto.Message) (*state.Result, error)
}

// Compactor compacts automatically.
type Compactor struct{ cfg Config }

// New returns a Compactor. It starts no goroutines.
func New(cfg Config) *Compactor { return &Compactor{cfg} }

// Run compacts until the member stops. It returns at once when the policy keeps all
// history.
func (c *Compactor) Run() {
	s := c.cfg.Policy.schedule(c.cfg.Clock.Now())
	if s == nil {
		return
	}
	s.due(c.cfg.Clock.Now(), c.revision()) // the first sample; the others follow at each tick
	t := c.cfg.Clock.NewTicker(s.tick())
	defer t.Stop()
	for {
		select {
		case <-t.C():
			c.compact(s)
		case <-c.cfg.Life.Done():
			return
		}
	}
}

// compact runs a compaction if one is due and this member is the leader.
func (c *Compactor) compact(s schedule) {
	start := c.cfg.Clock.Now()
	to, due := s.due(start, c.revision())
	term := c.cfg.Leader.Term()
	if !due || term == 0 {
		return
	}
	fields := []zap.Field{zap.Int64("revision", to)}
	if c.cfg.Policy.Period > 0 {
		fields = append(fields, zap.Duration("compact-period", c.cfg.Policy.Period))
	} else {
		fields = append(fields, zap.Int64("revision-compaction-retention", c.cfg.Policy.Revisions))
	}
	c.cfg.Logger.Info("starting auto "+s.name()+" compaction", fields...)
	req := &pb.CompactionRequest{Revision: to}
	_, err := c.cfg.Member.ProposeAsLeader(c.cfg.Life.Context(), term, wire.KindCompaction, req)
	if err != nil && !errors.Is(err, errs.ErrCompacted) {
		c.cfg.Logger.Warn(
			"failed auto "+s.name()+" compaction",
			append(fields, zap.Duration("retry-interval", s.tick()), zap.Error(err))...)
		return
	}
	now := c.cfg.Clock.Now()
	c.cfg.Logger.Info("completed auto "+s.name()+" compaction", append(fields, zap.Duration("took", now.Sub(start)))...)
	s.compacted(now, to)
}

func (c *Compactor) revision() int64 {
	v := c.cfg.KV.View()
	defer v.Release()
	return v.Revision()
}
