package state

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

// NewMachine returns a Machine with empty stores and a nil KV field. The minimum lease TTL is in seconds.
func NewMachine(minLeaseTTL int64, maxLearners int) *Machine {
	return &Machine{
		Leases:  lease.NewStore(minLeaseTTL),
		Members: membership.NewStore(maxLearners),
		Alarms:  alarm.NewStore(),
		Auth:    auth.NewStore(),
	}
}

// Open loads a checkpoint into a new Machine, or creates an empty state if ck is nil. It opens the
// revision log itself, ignoring kv.Log. On success the caller must close m.KV and then the returned log.
func (m *Machine) Open(ck *checkpoint.Checkpoint, opts revlog.Options, kv mvcc.Config) (_ *revlog.Log, err error) {
	pos := mvcc.EmptyPosition()
	if ck == nil {
		kv.Log, err = revlog.Create(opts)
	} else {
		pos = mvcc.Position{Revision: ck.Revision, CompactRev: ck.CompactRev, Scheduled: ck.ScheduledCompact}
		if pos.HashCache, err = m.Restore(ck.Sections); err != nil {
			return nil, err
		}
		if err := m.Generation.Restore(ck); err != nil {
			return nil, err
		}
		conf := new(raftpb.ConfState)
		manifest, bad := revlog.ParseManifest(ck.Log)
		if err := errors.Join(bad, proto.Unmarshal(ck.ConfState, conf)); err != nil {
			return nil, fmt.Errorf("checkpoint %d: %w", ck.Applied, err)
		}
		if err := m.Members.Follow(conf, kv.Logger); err != nil {
			return nil, err
		}
		kv.Log, err = revlog.Open(opts, manifest)
	}
	if err != nil {
		return nil, err
	}
	if m.KV, err = mvcc.Open(kv, pos); err != nil {
		return nil, errors.Join(err, kv.Log.Close())
	}
	m.AttachLeases()
	return kv.Log, nil
}
