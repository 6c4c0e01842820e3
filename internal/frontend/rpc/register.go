package rpc

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/frontend/grpcserver"
)

// recvOverheadBytes is how much larger than a raft request a message may be. The limit on raft
// requests does not include the envelope.
const recvOverheadBytes = 512 << 10

// maxHealthRequestBytes limits the size of a Health.Watch request, because that method needs no login and the
// request stays in memory while the call runs.
const maxHealthRequestBytes = 1 << 10

// MaxMessageBytes returns the size of the largest message that a client may send, for a given limit
// on raft requests.
func MaxMessageBytes(maxRequestBytes int) int { return maxRequestBytes + recvOverheadBytes }

// Register adds all services to the server t, whose codec must be a Codec. The health server hs reports whether
// the member is serving. The owner of hs keeps it up to date. The result calls the same services in process.
func Register(t *grpcserver.Server, d Deps, hs *health.Server) *Local {
	g := &gate{
		info:       d.Info,
		health:     d.Health,
		closed:     d.Closed,
		observer:   orDiscard(d.Observer),
		tracer:     d.Tracer,
		user:       d.User,
		limitWatch: d.LimitWatch,
	}
	g.guard = d.Guard
	hot := newHotMethods(g, d)
	local := newLocal(hot)
	t.OnBatchEnd(d.KV.Submit)

	kv := &kvService{kv: d.KV, reads: d.Reads, quota: d.Quota, maxTxnOps: d.MaxTxnOps}
	handle(local, t, "etcdserverpb.KV", "Range", kv.rangeKeys)
	handle(local, t, "etcdserverpb.KV", "Put", kv.put)
	handle(local, t, "etcdserverpb.KV", "DeleteRange", kv.deleteRange)
	handle(local, t, "etcdserverpb.KV", "Txn", kv.txn)
	s := newService(g, hot.slow, "etcdserverpb.KV")
	serverStream(s, "RangeStream", false, kv.rangeStream)
	unary(s, "Compact", d.KV.Compact)
	local.register(t, s)

	leases := &leaseService{lease: d.Lease, kv: d.KV, quota: d.Quota}
	handle(local, t, "etcdserverpb.Lease", "LeaseGrant", leases.grant)
	handle(local, t, "etcdserverpb.Lease", "LeaseRevoke", d.KV.LeaseRevoke)
	local.handleStream(t, "/etcdserverpb.Lease/LeaseKeepAlive", newKeepAlives(g, d.Lease).open)
	s = newService(g, hot.slow, "etcdserverpb.Lease")
	unary(s, "LeaseTimeToLive", leases.timeToLive)
	unary(s, "LeaseLeases", listing(leases.list))
	local.register(t, s)

	local.handleStream(t, "/etcdserverpb.Watch/Watch", newWatchService(g, d.Watch).open)

	s = newService(g, hot.slow, "etcdserverpb.Cluster")
	unary(s, "MemberAdd", d.Cluster.MemberAdd)
	unary(s, "MemberRemove", d.Cluster.MemberRemove)
	unary(s, "MemberUpdate", d.Cluster.MemberUpdate)
	unary(s, "MemberList", d.Cluster.MemberList)
	unary(s, "MemberPromote", d.Cluster.MemberPromote)
	local.register(t, s)

	maintenance := &maintenanceService{d.Maintenance, d.Health}
	s = newService(g, hot.slow, "etcdserverpb.Maintenance")
	unary(s, "Alarm", d.Maintenance.Alarm)
	guardedUnary(s, "Status", maintenance.status)
	unary(s, "Defragment", d.Maintenance.Defragment)
	unary(s, "Hash", d.Maintenance.Hash)
	unary(s, "HashKV", d.Maintenance.HashKV)
	serverStream(s, "Snapshot", true, maintenance.snapshot)
	unary(s, "MoveLeader", d.Maintenance.MoveLeader)
	unary(s, "Downgrade", d.Versions.Downgrade)
	local.register(t, s)

	s = newService(g, hot.slow, "keelson.v1.Operations")
	guardedUnary(s, "Survey", d.Operations.Survey)
	guardedUnary(s, "Relay", d.Operations.Relay)
	guardedUnary(s, "EncryptionStatus", d.Operations.EncryptionStatus)
	unary(s, "RotateKeys", d.Operations.RotateKeys)
	guardedUnary(s, "RevisionAt", d.Operations.RevisionAt)
	guardedUnary(s, "History", listing(d.Operations.History))
	guardedUnary(s, "SearchKeys", listing(d.Operations.SearchKeys))
	guardedUnary(s, "Series", d.Operations.Series)
	guardedUnary(s, "ConsoleCode", d.Operations.ConsoleCode)
	guardedUnary(s, "BackupStatus", d.Operations.BackupStatus)
	unary(s, "BackupNow", d.Operations.BackupNow)
	guardedUnary(s, "BackupCheck", d.Operations.BackupCheck)
	guardedStream(s, "BackupObjects", d.Operations.BackupObjects)
	guardedStream(s, "BackupRead", d.Operations.BackupRead)
	guardedUnary(s, "ScrubStatus", d.Operations.ScrubStatus)
	unary(s, "ScrubNow", d.Operations.ScrubNow)
	guardedUnary(s, "TLSStatus", d.Operations.TLSStatus)
	guardedUnary(s, "Admission", d.Operations.Admission)
	guardedUnary(s, "Usage", d.Operations.Usage)
	guardedUnary(s, "Top", d.Operations.Top)
	guardedUnary(s, "Slow", d.Operations.Slow)
	local.register(t, s)

	s = newService(g, hot.slow, "etcdserverpb.Auth")
	if d.AuthFile != nil {
		d.Auth = authWithFile{d.Auth, d.AuthFile}
	}
	registerAuth(s, d.Auth)
	local.register(t, s)

	recipes := &recipe{kv: kv, lease: leases, watch: d.Watch, info: d.Info}
	s = newService(g, hot.slow, "v3lockpb.Lock")
	unary(s, "Lock", recipes.lock)
	unary(s, "Unlock", recipes.unlock)
	local.register(t, s)

	s = newService(g, hot.slow, "v3electionpb.Election")
	unary(s, "Campaign", recipes.campaign)
	unary(s, "Proclaim", recipes.proclaim)
	unary(s, "Leader", listing(recipes.leader))
	serverStream(s, "Observe", false, recipes.observe)
	unary(s, "Resign", recipes.resign)
	local.register(t, s)

	s = newService(g, hot.slow, "grpc.health.v1.Health")
	unary(s, "Check", hs.Check)
	unary(s, "List", hs.List)
	serverStream(s, "Watch", false, func(req *healthpb.HealthCheckRequest, ss grpc.ServerStream) error {
		if proto.Size(req) > maxHealthRequestBytes {
			return errs.ErrRequestTooLarge
		}
		return hs.Watch(
			req,
			&grpc.GenericServerStream[healthpb.HealthCheckRequest, healthpb.HealthCheckResponse]{ServerStream: ss},
		)
	})
	local.register(t, s)
	return local
}
