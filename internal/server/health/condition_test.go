package health

import (
	"context"
	"errors"
	"testing"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/replica"
)

type fakeReplica struct{ full bool }

func (r *fakeReplica) Condition() replica.Condition { return replica.Condition{} }
func (r *fakeReplica) SetDiskFull(full bool)        { r.full = full }

// The monitor notices when the disk fills up and when it has space again, even without any writes.
func TestDiskIsCheckedWithoutWrites(t *testing.T) {
	var space error
	r, metrics := &fakeReplica{}, &disk{problems: map[string]bool{}}
	m := New(Config{
		SpaceOK: func() error { return space }, Replica: r, Metrics: metrics,
		Life: lifecycle.New(clock.Real{}), Logger: zap.NewNop(),
	})
	m.cfg.CheckDisk = func(context.Context) error {
		if space != nil {
			m.ReportDiskFull()
		}
		return space
	}
	for _, space = range []error{nil, errors.New("full"), errors.New("still full"), nil} {
		m.updateDiskFull()
		want := space != nil
		if r.full != want || metrics.problems["disk_full"] != want || (m.Unfit() != "") != want {
			t.Errorf("space error %v: replica told %v, metric %v, reason %q; want all to say full=%v",
				space, r.full, metrics.problems["disk_full"], m.Unfit(), want)
		}
	}
}
