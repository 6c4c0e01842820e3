package space

import (
	"context"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/testing/fakeclock"
)

// alarmed is a fake cluster of members 1 to 3, as member 1 sees it. The quota is 1000 bytes.
type alarmed struct {
	Member
	Cluster
	m             *Manager
	alarms        *alarm.Store
	unknown, down base.MemberID // a member that is not known to run Keelson, and one that is not connected
	leads         bool
	beforeApply   func() // runs before each proposal is applied
}

func (c *alarmed) Members() []base.MemberID        { return []base.MemberID{1, 2, 3} }
func (c *alarmed) IsKeelson(id base.MemberID) bool { return id != c.unknown }
func (c *alarmed) Connected(id base.MemberID) bool { return id != c.down }
func (c *alarmed) Linearize(context.Context) error { return nil }

func (c *alarmed) StandsInFor(_ context.Context, id base.MemberID) bool {
	return c.leads && id == c.down
}

func (c *alarmed) Propose(_ context.Context, _ wire.Kind, m proto.Message) (*state.Result, error) {
	c.beforeApply()
	r := m.(*pb.AlarmRequest)
	a := alarm.Alarm{Member: base.MemberID(r.MemberID), Kind: alarm.Kind(r.Alarm)}
	_, marked := c.alarms.Mark(a)
	if r.Action == pb.AlarmRequest_ACTIVATE {
		c.alarms.Activate(a)
	} else {
		c.alarms.Deactivate(a)
	}
	return &state.Result{Alarms: []alarm.Alarm{a}, Marked: marked}, nil
}

func TestClear(t *testing.T) {
	own := alarm.Alarm{Member: 1, Kind: alarm.NoSpace}
	mark := alarm.Mark{Cost: 10, Keelson: []base.MemberID{1, 2}}
	for _, tt := range []struct {
		name    string
		owner   base.MemberID
		cost    int64
		adjust  func(*alarmed)
		sizes   map[int]int64 // the bytes in use from a given second onward; initially 899
		cleared int           // the second at which the alarm ends, or 0
		promise bool          // the result of ClearsItself at the start
	}{
		{name: "free space", cleared: 15, promise: true},
		{name: "just below the quota", sizes: map[int]int64{0: 900}, promise: true},
		{name: "a brief dip", sizes: map[int]int64{10: 900, 12: 100}, cleared: 27, promise: true},
		{name: "the request still does not fit", cost: 101},
		{name: "no quota anymore", adjust: func(c *alarmed) { c.m.cfg.Quota = -1 }, cleared: 15, promise: true},
		{name: "raised by an operator too", adjust: func(c *alarmed) { c.alarms.Activate(own) }},
		{name: "an operator races with the proposal", promise: true, adjust: func(c *alarmed) {
			c.beforeApply = func() {
				c.alarms.Activate(own)
				c.beforeApply = func() {}
			}
		}},
		{name: "a member went back to etcd", adjust: func(c *alarmed) { c.unknown = 2 }},
		{name: "an unknown member is down", adjust: func(c *alarmed) { c.unknown, c.down = 3, 3 }},
		{name: "a member in the mark is down", adjust: func(c *alarmed) { c.unknown, c.down = 2, 2 },
			cleared: 15, promise: true},
		{name: "another member's alarm", owner: 2, adjust: func(c *alarmed) { c.leads = true }, promise: true},
		{name: "the leader stands in", owner: 2, adjust: func(c *alarmed) { c.leads, c.down = true, 2 },
			cleared: 15, promise: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			clk := fakeclock.New(time.Unix(1e9, 0))
			c := &alarmed{alarms: alarm.NewStore(), beforeApply: func() {}}
			c.m = &Manager{
				cfg: Config{ID: 1, Quota: 1000, Member: c, Cluster: c, Alarms: c.alarms, Clock: clk, Logger: zap.NewNop()},
			}
			c.m.live.Store(899)
			a := alarm.Alarm{Member: max(tt.owner, 1), Kind: alarm.NoSpace}
			c.alarms.ActivateMarked(a.Member, alarm.Mark{Cost: max(tt.cost, mark.Cost), Keelson: mark.Keelson})
			c.alarms.Activate(alarm.Alarm{Member: 1, Kind: alarm.Corrupt})
			if tt.adjust != nil {
				tt.adjust(c)
			}
			if got := c.m.ClearsItself(a); got != tt.promise {
				t.Errorf("ClearsItself() = %v, want %v", got, tt.promise)
			}
			var since map[alarm.Alarm]time.Time
			cleared := 0
			for second := range 60 {
				if size, ok := tt.sizes[second]; ok {
					c.m.live.Store(size)
				}
				since = c.m.clearDue(t.Context(), since)
				if !slices.Contains(c.alarms.List(alarm.NoSpace), a) {
					cleared = second
					break
				}
				clk.Advance(time.Second)
			}
			if active := c.alarms.Active(alarm.NoSpace); cleared != tt.cleared || active != (tt.cleared == 0) {
				t.Errorf("the alarm ended at second %d (active: %v), want %d (0 means never)", cleared, active, tt.cleared)
			}
			if !c.alarms.Active(alarm.Corrupt) {
				t.Error("the CORRUPT alarm was cleared, want it to stay")
			}
		})
	}
}
