package app

import (
	"keelson/internal/base"
	"keelson/internal/frontend/rpc"
	"keelson/internal/telemetry/observability"
)

// grpcObserver passes the observations of package rpc to the metrics.
type grpcObserver struct{ *observability.GRPC }

func (o grpcObserver) Method(service, name string, kind rpc.MethodKind) rpc.MethodObserver {
	return o.GRPC.Method(service, name, string(kind))
}

func (o grpcObserver) ClientRequest(kind rpc.MethodKind, version string) {
	o.GRPC.ClientRequest(string(kind), version)
}

// refreshGauges sets the metrics that are read on demand.
func (n *Node) refreshGauges() {
	m, s := n.out.Metrics, n.member.Server
	st, sizes := n.member.replica.State(), s.Log().Stats()
	observability.SetFlag(m.Server.HasLeader, st.Leader != 0)
	observability.SetFlag(m.Server.IsLeader, st.IsLeader)
	observability.SetFlag(m.Server.IsLearner, s.IsLearner())
	m.Server.ProposalsCommitted.Set(float64(n.member.replica.Committed()))
	m.Server.ProposalsApplied.Set(float64(s.Applied()))
	quota, limited := n.cfg.Storage.Quota()
	if !limited {
		quota = n.cfg.Storage.QuotaBytes
	}
	m.Server.QuotaBytes.Set(float64(quota))
	m.MVCC.TotalBytes.Set(float64(sizes.Bytes))
	m.MVCC.OpenReads.Set(float64(1 + m.GRPC.OpenReads())) // the store itself uses one
	m.MVCC.InUseBytes.Set(float64(sizes.LiveBytes))
	v := n.member.r.machine.KV.View()
	defer v.Release()
	m.MVCC.Keys.Set(float64(v.Keys()))
	m.MVCC.CurrentRevision.Set(float64(v.Revision()))
	m.MVCC.CompactRevision.Set(float64(v.CompactRevision()))
	w := n.member.hub.Stats()
	m.Watch.Streams.Set(float64(w.Streams))
	m.Watch.Watchers.Set(float64(w.Watchers))
	m.Watch.SlowWatchers.Set(float64(w.SlowWatchers))
	m.Watch.PendingEvents.Set(float64(w.PendingEvents))
	var now []base.MemberID
	for _, mb := range n.member.r.machine.Members.All() {
		now = append(now, mb.ID)
	}
	m.PeerHooks(n.member.ID()).KnownPeers(now, n.member.r.machine.Members.Removed())
}

// vars returns the member's variables for /debug/vars.
func (n *Node) vars() map[string]any {
	st := n.member.replica.State()
	vars := map[string]any{
		"cmdline": n.out.Args,
		"raft.status": map[string]any{
			"id": n.member.ID().String(), "term": st.Term, "lead": st.Leader.String(), "isLeader": st.IsLeader,
			"commit": n.member.replica.Committed(), "applied": n.member.Server.Applied(),
		},
	}
	if limit, err := observability.DescriptorLimit(); err == nil {
		vars["file_descriptor_limit"] = limit
	}
	return vars
}
