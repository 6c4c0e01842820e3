package server

import (
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
)

// observed returns a server and its log.
func observed(t *testing.T, adjust func(*Config)) (*fixture, *observer.ObservedLogs) {
	t.Helper()
	core, lines := observer.New(zap.InfoLevel)
	f := newFixture(t, true, func(c *Config) {
		c.Logger = zap.New(core)
		if adjust != nil {
			adjust(c)
		}
	})
	return f, lines
}

func one(t *testing.T, lines *observer.ObservedLogs, msg string) map[string]any {
	t.Helper()
	all := lines.FilterMessage(msg).All()
	if len(all) != 1 {
		t.Fatalf("got %d log lines %q, want 1", len(all), msg)
	}
	return all[0].ContextMap()
}

// TestSlowEntryIsLogged checks that each slow request gets a log line, which does not include the request's value.
func TestSlowEntryIsLogged(t *testing.T) {
	f, lines := observed(t, func(c *Config) { c.SlowApply = -1 }) // everything is slow
	must(t, f.put(&pb.PutRequest{Key: []byte("foo"), Value: []byte("secret")}))
	fr, err := caller.Whole(f.Reads.Range(caller.Blocking(t.Context()), &wire.RangeRequest{Key: []byte("foo")}))
	must(t, err)
	fr.Free()
	var puts, ranges int
	for _, l := range lines.FilterMessage("apply request took too long").All() {
		fields := l.ContextMap()
		request, _ := fields["request"].(string)
		switch {
		case strings.Contains(request, `put:<key:"foo" value_size:6 >`):
			puts++
			if r, _ := fields["response"].(string); !strings.HasPrefix(r, "size:") || fields["prefix"] != "" {
				t.Errorf("log fields of the put = %v, want a response size and an empty prefix", fields)
			}
		case request == `key:"foo" `:
			ranges++
			if r, _ := fields["response"].(string); !strings.HasPrefix(r, "range_response_count:1 size:") ||
				fields["prefix"] != "read-only range " {
				t.Errorf("log fields of the range = %v, want a count of 1, a size and the read-only prefix", fields)
			}
		}
		if strings.Contains(request, "secret") {
			t.Errorf("a value is in the log: %s", request)
		}
	}
	if puts != 1 || ranges != 1 {
		t.Fatalf("%d puts and %d ranges were logged, want 1 of each", puts, ranges)
	}
}

// TestRejectedEntryIsLogged checks that rejected requests are logged, except for a compaction to a revision that is
// already compacted.
func TestRejectedEntryIsLogged(t *testing.T) {
	f, lines := observed(t, nil)
	if _, err := f.leaseRevoke(
		t.Context(),
		&wire.LeaseRevokeRequest{ID: 77},
	); !errors.Is(
		err,
		errs.ErrLeaseNotFound,
	) {
		t.Fatalf("LeaseRevoke of an unknown lease: got error %v, want %v", err, errs.ErrLeaseNotFound)
	}
	fields := one(t, lines, "failed to apply request")
	if r, _ := fields["request"].(string); !strings.HasSuffix(r, "lease_revoke:<ID:77 >") || fields["error"] == nil {
		t.Fatalf("log fields = %v, want the revoke request and an error", fields)
	}
	must(t, f.compact(1))
	if err := f.compact(1); !errors.Is(err, errs.ErrCompacted) {
		t.Fatalf("second compaction at the same revision: got error %v, want %v", err, errs.ErrCompacted)
	}
	one(t, lines, "failed to apply request")
}
