package server

import (
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// TestPriorityRequests checks that with the feature gate, leases can be revoked while other requests are
// rejected.
func TestPriorityRequests(t *testing.T) {
	for _, c := range []struct {
		priority bool
		lag      base.Index
		kind     wire.Kind
		want     bool
	}{
		{false, 5000, wire.KindPut, true}, {false, 5001, wire.KindPut, false}, {false, 5001, wire.KindLeaseRevoke, false},
		{true, 5001, wire.KindPut, false}, {true, 5001, wire.KindLeaseRevoke, true},
		{true, 10000, wire.KindLeaseRevoke, true}, {true, 10001, wire.KindLeaseRevoke, false},
	} {
		cfg := Config{PriorityRequests: c.priority}
		if got := cfg.admits(c.kind, 77+c.lag, 77); got != c.want {
			t.Errorf("%+v: admits = %v, want %v", c, got, c.want)
		}
	}
}
