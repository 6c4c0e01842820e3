package app

import (
	"crypto/rand"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/consensus/spool"
	"keelson/internal/storage/datadir"
)

// maxSpoolBytes is about as much as a cluster with fast disks commits within the request timeout. Proposals at the
// end of a longer queue would time out anyway.
const maxSpoolBytes = 2 << 30

// newSpool returns the queue for forwarded proposals that do not fit into memory.
func (m *Member) newSpool() *spool.Spool {
	secret := m.out.Secret
	if secret == nil {
		secret = rand.Reader
	}
	return spool.New(spool.Config{
		FS:       m.out.FS,
		Dir:      datadir.Of(m.cfg.DataDir, m.cfg.WALDir).Member,
		Clock:    m.out.Clock,
		Secret:   secret,
		MaxBytes: maxSpoolBytes,
		MaxAge:   m.cfg.Raft.RequestTimeout(),
	})
}

// countDropped counts dropped proposals. Raft repeats its other messages, so clients do not notice their loss.
func (m *Member) countDropped(t raftpb.MessageType) {
	if t == raftpb.MsgProp {
		m.out.Metrics.Server.ForwardedDropped.Inc()
	}
}
