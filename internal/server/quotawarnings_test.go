package server

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/state/alarm"
)

// counting are metrics that record the warnings and alarms.
type counting struct {
	quiet
	mu     sync.Mutex
	quota  []int
	alarms map[string]bool
}

func (c *counting) QuotaWarning(percent int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.quota = append(c.quota, percent)
}

func (c *counting) Alarm(m base.MemberID, kind string, raised bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.alarms == nil {
		c.alarms = map[string]bool{}
	}
	c.alarms[kind+":"+m.String()] = raised
}

func (c *counting) quotaTold() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Sprint(c.quota)
}

func (c *counting) shown(alarm string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.alarms[alarm]
}

// TestQuotaWarnings checks that the warnings rise in steps before the alarm, and end when space is
// reclaimed.
func TestQuotaWarnings(t *testing.T) {
	m := &counting{}
	f := newFixture(t, true, func(c *Config) { c.QuotaBytes, c.Metrics = 400<<10, m })
	value := bytes.Repeat([]byte("v"), 4<<10)
	for f.Log().Stats().Bytes < 384<<10 {
		must(t, f.put(&pb.PutRequest{Key: []byte("k"), Value: value}))
	}
	if got := m.quotaTold(); got != "[80 95]" {
		t.Fatalf("reported quota levels = %s, want [80 95]", got)
	}
	if f.cfg.Machine.Alarms.Active(alarm.NoSpace) {
		t.Fatal("the NOSPACE alarm is active, want only warnings below the quota")
	}
	must(t, f.compact(f.revision()))
	// The compaction pauses between its parts.
	must(t, advanceUntil(f, time.Millisecond, later(func() error {
		_, err := f.Maintenance.Defragment(t.Context(), &pb.DefragmentRequest{})
		return err
	}), "the defragmentation"))
	if got := m.quotaTold(); !strings.HasSuffix(got, " 0]") {
		t.Fatalf("reported quota levels after space was reclaimed = %s, want the last to be 0", got)
	}
}

// TestAlarmsShown checks that the metrics have each raised alarm.
func TestAlarmsShown(t *testing.T) {
	m := &counting{}
	f := newFixture(t, true, func(c *Config) {
		c.Metrics = m
		c.Machine.Alarms.Activate(alarm.Alarm{Member: 7, Kind: alarm.Corrupt}) // from before the start
	})
	if !m.shown("CORRUPT:7") {
		t.Fatal("an alarm of an earlier run is not shown")
	}
	change := func(id uint64, kind pb.AlarmType, action pb.AlarmRequest_AlarmAction) {
		t.Helper()
		_, err := f.Maintenance.Alarm(t.Context(), &pb.AlarmRequest{MemberID: id, Alarm: kind, Action: action})
		must(t, err)
	}
	change(8, pb.AlarmType_CORRUPT, pb.AlarmRequest_ACTIVATE)
	change(7, pb.AlarmType_CORRUPT, pb.AlarmRequest_DEACTIVATE)
	if m.shown("CORRUPT:7") || !m.shown("CORRUPT:8") {
		t.Fatalf("shown alarms = %v, want CORRUPT:8 but not CORRUPT:7", m.alarms)
	}
}
