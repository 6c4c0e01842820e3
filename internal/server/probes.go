package server

import (
	"context"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state/alarm"
)

// The health pages use the methods below.

// Alarms lists the raised alarms.
func (s *Server) Alarms() []alarm.Alarm { return s.cfg.Machine.Alarms.List(alarm.None) }

// Read reads one key as a client would, for health checks. It counts as a request.
func (s *Server) Read(ctx context.Context, linearizable bool) error {
	r := &wire.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Limit: 1, KeysOnly: true, Serializable: !linearizable}
	c := caller.Blocking(caller.AsRoot(ctx))
	c.Counted = true // the operator's limits do not apply to health checks
	resp, err := s.Reads.Range(c, r)
	resp.Release()
	return err
}
