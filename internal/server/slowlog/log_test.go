package slowlog

import (
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
)

var start = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)

// observed returns a Log and the lines that it writes.
func observed(hideKeys bool) (*Log, *observer.ObservedLogs) {
	core, lines := observer.New(zap.InfoLevel)
	return New(Config{HideKeys: hideKeys, NextID: func() uint64 { return 1 }, Logger: zap.New(core)}), lines
}

func encodedPut(t *testing.T, key, value string) []byte {
	t.Helper()
	body, err := proto.Marshal(&etcdserverpb.PutRequest{Key: []byte(key), Value: []byte(value)})
	if err != nil {
		t.Fatal(err)
	}
	return body
}

func one(t *testing.T, lines *observer.ObservedLogs, msg string) map[string]any {
	t.Helper()
	all := lines.FilterMessage(msg).All()
	if len(all) != 1 {
		t.Fatalf("got %d log lines %q, want 1", len(all), msg)
	}
	return all[0].ContextMap()
}

// TestTrace checks that the slow steps of a slow request are logged.
func TestTrace(t *testing.T) {
	l, lines := observed(false)
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	body := encodedPut(t, "foo", "secret")
	l.Write(wire.KindPut, body, Steps{Arrived: start, Agreed: at(10), Executed: at(20), Ended: at(100)})
	if lines.FilterMessage("trace").Len() != 0 {
		t.Fatal("a write exactly at the limit was traced, want no trace")
	}
	l.Write(wire.KindPut, body, Steps{Arrived: start, Agreed: at(150), Executed: at(160), Ended: at(201)})
	fields := one(t, lines, "trace")
	steps, _ := fields["steps"].([]any)
	if len(steps) != 2 || !strings.Contains(steps[0].(string), "'process raft request' (duration: 150ms)") ||
		!strings.Contains(steps[1].(string), "(duration: 41ms)") {
		t.Errorf("trace steps = %v, want 150ms for the raft request and then 41ms", steps)
	}
	for name, want := range map[string]any{
		"operation":  "put",
		"detail":     "{key:foo; req_size:13; }",
		"duration":   201 * time.Millisecond,
		"step_count": int64(2),
		"start":      start,
		"end":        at(201),
	} {
		if fields[name] != want {
			t.Errorf("%s is %v, want %v", name, fields[name], want)
		}
	}
}

func TestTraceHidesKeys(t *testing.T) {
	l, lines := observed(true)
	l.Write(wire.KindPut, encodedPut(t, "foo", ""), Steps{Arrived: start, Ended: start.Add(time.Second)})
	if fields := one(t, lines, "trace"); fields["detail"] != "{key:; req_size:5; }" {
		t.Fatalf("trace fields = %v, want a detail without the key", fields)
	}
}

// TestTraceWithoutOutcome checks that a request that was abandoned has no steps in the server.
func TestTraceWithoutOutcome(t *testing.T) {
	l, lines := observed(false)
	l.Write(wire.KindCompaction, nil, Steps{Arrived: start, Ended: start.Add(7 * time.Second)})
	if fields := one(t, lines, "trace"); fields["operation"] != "compact" || fields["step_count"] != int64(1) {
		t.Fatalf("trace fields = %v, want a compaction with one step", fields)
	}
}
