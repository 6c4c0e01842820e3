package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
)

// fillQuota overwrites one key through a member until the member has raised its alarm.
func (c *testCluster) fillQuota(nd *node) {
	c.t.Helper()
	for {
		err := result(c, "a put", later(func() error {
			if err := nd.Space.CheckQuota(c.t.Context(), 1000); err != nil {
				return err
			}
			return nd.put(&pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1000)})
		}))
		if errors.Is(err, errs.ErrNoSpace) {
			break
		}
		must(c.t, err)
	}
	c.awaitAlarms("NOSPACE:" + nd.id.String())
}

// TestSpaceAlarmClears checks that the alarm of a member with a smaller quota than the others' is cleared after a
// compaction, by that member or, if it is down, by the leader.
func TestSpaceAlarmClears(t *testing.T) {
	for _, down := range []bool{false, true} {
		t.Run(fmt.Sprint("down=", down), func(t *testing.T) {
			const small = base.MemberID(2)
			c := newCluster(t, 3, func(id base.MemberID, cfg *Config) {
				if id == small {
					cfg.QuotaBytes = 20 << 10
				}
			})
			owner := c.nodes[small-1]
			c.fillQuota(owner)
			c.cutOff(small, down)
			l := c.leader()
			if !l.Space.ClearsItself(alarm.Alarm{Member: small, Kind: alarm.NoSpace}) {
				t.Error("ClearsItself() = false, want true")
			}
			must(t, result(c, "a compaction", later(func() error { return l.compact(l.revision()) })))
			c.until("the end of the alarm", func() bool { return l.alarms() == "" })
			c.put(l, "a", "1")
		})
	}
}

// TestAlarmMarks checks which entries leave an alarm marked, and that a checkpoint keeps the mark.
func TestAlarmMarks(t *testing.T) {
	f := newFixture(t, true, nil)
	a := alarm.Alarm{Member: 7, Kind: alarm.NoSpace}
	request := func(action pb.AlarmRequest_AlarmAction) *pb.AlarmRequest {
		return &pb.AlarmRequest{Action: action, MemberID: 7, Alarm: pb.AlarmType_NOSPACE}
	}
	mark := alarm.Mark{Cost: 5, Keelson: []base.MemberID{1, 7}}
	check := func(when string, want bool) {
		t.Helper()
		sections, err := f.cfg.Machine.Sections(nil)
		must(t, err)
		restored := state.NewMachine(1, 1)
		_, err = restored.Restore(sections)
		must(t, err)
		got, marked := restored.Alarms.Mark(a)
		if marked != want || marked && fmt.Sprint(got) != fmt.Sprint(mark) {
			t.Errorf("%s: the restored mark is %v, %v; want %v, %v", when, got, marked, mark, want)
		}
	}
	byQuota := func() {
		must(t, spaceCluster{f.Server}.ProposeMarked(t.Context(), request(pb.AlarmRequest_ACTIVATE), mark))
	}
	byClient := func(r *pb.AlarmRequest) *state.Result {
		res, err := f.Propose(t.Context(), wire.KindAlarm, r)
		must(t, err)
		return res
	}
	byQuota()
	check("raised by the quota", true)
	if res := byClient(request(pb.AlarmRequest_DEACTIVATE)); !res.Marked {
		t.Error("disarming a marked alarm: Marked = false, want true")
	}
	check("disarmed", false)
	byQuota()
	forged := request(pb.AlarmRequest_ACTIVATE)
	forged.ProtoReflect().SetUnknown(mark.AppendTo(nil))
	byClient(forged)
	check("raised again by a client that sends a mark", false)
	byQuota()
	check("raised by the quota on top of an operator's alarm", false)
}

// TestQuotaWarningCause checks that the warnings name what fills the quota, and the flag that helps.
func TestQuotaWarningCause(t *testing.T) {
	for _, tt := range []struct {
		keys        int
		cause, flag string
	}{
		{1, "old versions of keys", "--auto-compaction-retention"},
		{1000, "current values", "--quota-backend-bytes="},
	} {
		f, lines := observed(t, func(c *Config) { c.QuotaBytes = 40 << 10 })
		for i := 0; f.Space.CheckQuota(context.Background(), 1000) == nil; i++ {
			err := f.put(&pb.PutRequest{Key: fmt.Append(nil, i%tt.keys), Value: make([]byte, 1000)})
			if !errors.Is(err, errs.ErrNoSpace) {
				must(t, err)
			}
		}
		for _, message := range []string{"nearly used up", "raised the NOSPACE alarm"} {
			f.until(time.Millisecond, message, func() bool { return lines.FilterMessageSnippet(message).Len() > 0 })
			got := lines.FilterMessageSnippet(message).All()[0].ContextMap()
			if got["cause"] != tt.cause || !strings.Contains(fmt.Sprint(got["fix"]), tt.flag) {
				t.Errorf("%q has the fields %v, want the cause %q and a fix with %s", message, got, tt.cause, tt.flag)
			}
		}
	}
}
