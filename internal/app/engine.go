package app

import (
	"context"
	"net"
	"net/http"

	"google.golang.org/grpc/credentials"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/memory"
	"keelson/internal/config"
	"keelson/internal/frontend/console/hosted"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/frontend/httpserver"
	"keelson/internal/frontend/rpc"
	"keelson/internal/ops/reencrypt"
	"keelson/internal/server/caller"
	"keelson/internal/server/opssvc"
	"keelson/internal/state/watch"
)

func (n *Node) buildGRPC() {
	observer := grpcObserver{n.out.Metrics.GRPC}
	s := n.member.Server
	n.health = newGRPCHealth(s.Health.Unfit)
	who := activity{n.member}
	var maintenance rpc.Maintenance = s.Maintenance
	if n.cfg.Gates.Enabled(config.GateStopGRPCServiceOnDefrag) {
		maintenance = notServingWhileDefragmenting{s.Maintenance, n.health}
	}
	deps := rpc.Deps{
		KV:          s,
		Reads:       s.Reads,
		Lease:       s.Leases,
		Watch:       watches{n.member.hub, s.Callers()},
		Cluster:     s.Cluster,
		Maintenance: maintenance,
		Versions:    s.Versions,
		Operations: operations{
			n.console, n.member.Conversion, n.member.Backups, n.member.Scrub, n.member.surveys, s.Operations, who,
			tlsReporter{n},
		},
		Auth:      s.Users,
		Info:      s,
		Quota:     s.Space,
		Health:    s.Health,
		Closed:    &n.member.Closed,
		Observer:  observer,
		MaxTxnOps: int(n.cfg.Limits.MaxTxnOps),
		Slow: rpc.SlowLog{
			Logger:   n.out.Logger,
			Clock:    n.out.Clock,
			Limit:    n.cfg.Warn.UnaryRequest,
			HideKeys: !n.cfg.LogKeys,
		},
		User:       s.Callers().Name,
		LimitWatch: s.Limits.ChargeWatch,
		Guard:      n.out.Metrics.Guard,
	}
	c := grpcserver.Config{
		Clock:                n.out.Clock,
		Logger:               n.out.Logger,
		MaxRecvBytes:         rpc.MaxMessageBytes(int(n.cfg.Limits.MaxRequestBytes)),
		MaxConcurrentStreams: n.cfg.Limits.MaxConcurrentStreams,
		KeepAliveMinTime:     max(n.cfg.GRPC.KeepAliveMinTime, 0),
		HTTP: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if h := n.otherHTTP2.Load(); h != nil {
				(*h).ServeHTTP(w, r)
				return
			}
			http.Error(w, "gRPC only", http.StatusUnsupportedMediaType)
		}),
		Codec:           rpc.NewCodec(observer),
		ConnInfo:        connInfo,
		Account:         who.accounts(),
		Memory:          n.member.Memory,
		Identify:        func(r grpcserver.Requester) (string, bool) { return s.Callers().Identity(r) },
		SourcesPinFiles: s.SourcesPinFiles,
	}
	c.Limits.MaxInflightBytes = int(n.member.plan.connectionWrites)
	c.Limits.TotalInflightBytes = int(n.member.plan.totalWrites)
	if interval, timeout := n.cfg.GRPC.KeepAliveInterval, n.cfg.GRPC.KeepAliveTimeout; interval > 0 && timeout > 0 {
		c.KeepAliveInterval, c.KeepAliveTimeout = interval, timeout
	}
	if file := n.member.AuthFile; file != nil {
		deps.AuthFile = file
	}
	if n.tracing != nil {
		deps.Tracer = tracer{n.tracing}
	}
	n.grpc = grpcserver.New(c)
	n.services = rpc.Register(n.grpc, deps, n.health.Server)
	s.Health.OnConditionChange(n.followCondition())
}

// operations serves keelson.v1.Operations.
type operations struct {
	*webConsole
	*reencrypt.Manager
	backups
	scrubbing
	surveying
	*opssvc.Service
	activity
	tlsReporter
}

type backups interface {
	BackupStatus(context.Context, *keelsonv1.BackupStatusRequest) (*keelsonv1.BackupStatusResponse, error)
	BackupNow(context.Context, *keelsonv1.BackupNowRequest) (*keelsonv1.BackupNowResponse, error)
	BackupCheck(context.Context, *keelsonv1.BackupCheckRequest) (*keelsonv1.BackupCheckResponse, error)
	BackupObjects(context.Context, *keelsonv1.BackupObjectsRequest, func(*keelsonv1.BackupObjectsResponse) error) error
	BackupRead(context.Context, *keelsonv1.BackupReadRequest, func(*keelsonv1.BackupReadResponse) error) error
}

// scrubbing is the subset of *scrub.Manager that the Operations service uses.
type scrubbing interface {
	ScrubStatus(context.Context, *keelsonv1.ScrubStatusRequest) (*keelsonv1.ScrubStatusResponse, error)
	ScrubNow(context.Context, *keelsonv1.ScrubNowRequest) (*keelsonv1.ScrubNowResponse, error)
}

// connInfo returns the identity that handlers see for a connection: the client's certificate, or the console user.
func connInfo(c net.Conn) credentials.AuthInfo {
	if own, ok := c.(*hosted.Conn); ok {
		return own.Caller
	}
	_, info, err := httpserver.GRPCCredentials().ServerHandshake(c)
	if err != nil {
		return nil
	}
	return info
}

// watches opens watch streams on the hub.
type watches struct {
	hub     *watch.Hub
	callers *caller.Resolver
}

func (w watches) Rejection(ctx context.Context, keys base.KeyRange) string {
	return w.callers.WatchRejection(ctx, keys)
}

func (w watches) RejectionNow(c caller.Client, keys base.KeyRange) (reason string, ok bool) {
	return w.callers.WatchRejectionNow(c, keys)
}

func (w watches) NewStream(ctx context.Context) rpc.WatchStream {
	return w.hub.NewStream(memory.FromContext(ctx))
}

func (w watches) NewServedStream(l *watch.ReadyList, owner watch.Owner, account *memory.Account) *watch.Stream {
	return w.hub.NewServedStream(l, owner, account)
}
