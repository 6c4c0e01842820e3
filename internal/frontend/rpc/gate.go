package rpc

import (
	"context"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/server/closure"
)

// Request metadata that the gate reads.
const (
	metaHasLeader     = "hasleader" // if "true", the request is rejected while there is no leader
	metaClientVersion = "client-api-version"
	unknownVersion    = "unknown" // if the client sends no version
)

// gate checks every call before its method runs.
type gate struct {
	info     Info
	health   Health
	closed   *closure.Set // may be nil
	observer Observer
	tracer   Tracer // nil if tracing is disabled
	user     func(caller.Client) string
	guard    *lifecycle.Guard // may be nil

	limitWatch func(caller.Client, base.KeyRange) (func(), string) // see Deps
}

// trace starts the span of a call. The ctx function is called only if tracing is enabled, because creating a
// context allocates.
func (g *gate) trace(ctx func() context.Context, method string) Trace {
	if g.tracer == nil {
		return noTrace{}
	}
	return g.tracer.Begin(ctx(), method)
}

// admit checks a unary call after its request is decoded, or a stream before its first message, in which case req is
// nil. The serves argument is true if a member that may be behind, such as a learner, is allowed to serve the call.
func (g *gate) admit(c caller.Client, kind MethodKind, req any, serves bool) (wantsLeader bool, err error) {
	if err := g.closed.Check(req); err != nil {
		return false, err
	}
	if !g.info.IsCapable() {
		return false, errs.ErrNotCapable
	}
	if !serves && g.info.IsLearner() {
		return false, errs.ErrNotSupportedForLearner
	}
	if !serves && g.health.Withdrawn() {
		// Most gRPC clients cannot even connect now. This is for JSON and in-process clients, which
		// get what etcd returns while it exits.
		return false, errs.ErrStopped
	}
	version, ok := c.Metadata(metaClientVersion)
	if !ok {
		version = unknownVersion
	}
	if !utf8.ValidString(version) {
		return false, errs.ErrInvalidClientAPIVersion
	}
	g.observer.ClientRequest(kind, version)
	leader, _ := c.Metadata(metaHasLeader)
	wantsLeader = leader == "true"
	if wantsLeader && !g.info.HasLeader() {
		return wantsLeader, errs.ErrNoLeader
	}
	return wantsLeader, nil
}

// learnerServes reports whether a learner may serve a unary call. A learner serves its own status, and
// serializable reads unless its data is known to be wrong. The same applies to a member that has withdrawn.
func (g *gate) learnerServes(req any) bool {
	switch r := req.(type) {
	case *pb.StatusRequest:
		return true
	case *wire.RangeRequest:
		return r.Serializable && !g.health.Diverged()
	case proto.Message: // each member reports on itself
		return isOperations(r)
	}
	return false
}

// admitStream is like admit, but for a stream. The returned context is canceled with the cause
// errs.ErrNoLeader if the client requires a leader and there has been no leader for three election timeouts.
// The caller must call the returned end function when the stream has ended.
func (g *gate) admitStream(
	ctx context.Context,
	c caller.Client,
	kind MethodKind,
	serves bool,
) (_ context.Context, end func(), err error) {
	wantsLeader, err := g.admit(c, kind, nil, serves)
	if err != nil {
		return nil, nil, err
	}
	if !wantsLeader {
		return ctx, func() {}, nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	unregister := g.health.Register(func() { cancel(errs.ErrNoLeader) })
	return ctx, func() { unregister(); cancel(nil) }, nil
}
