package caller

import (
	"context"
	"errors"
	"strings"

	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/auth"
	"keelson/internal/telemetry/traffic"
)

// Resolver finds the user of a request. All methods may be called from any goroutine.
type Resolver struct {
	Store  *auth.Store
	Tokens auth.Tokens
	// Certificates makes a certificate's common name count as the user name.
	Certificates bool
	Applied      func() base.Index
	// Linearize waits until this member has applied everything that is committed.
	Linearize func(context.Context) error
	Logger    *zap.Logger
}

// Now returns the user of a call without waiting. It returns auth.ErrAhead if this member has not applied the
// token's login yet, in which case the caller should use the Of method.
func (r *Resolver) Now(c Client) (auth.Caller, error) {
	v := r.Store.View()
	if !v.Enabled() {
		return auth.Caller{}, nil
	}
	who, err := r.identify(c, v.Revision())
	return v.For(who), err
}

// identify returns the user, or nil if there is none.
func (r *Resolver) identify(c Client, revision uint64) (*auth.Identity, error) {
	token, ok := token(c)
	if !ok {
		return r.certified(c, revision), nil
	}
	token = strings.TrimPrefix(token, "Bearer ")
	applied := r.Applied() // read first, so that a login applied in between is not missed
	who, ok := r.Tokens.Identify(token, revision)
	switch {
	case ok:
		return who, nil
	case base.Index(r.Tokens.KnownFrom(token)) > applied:
		return nil, auth.ErrAhead
	}
	return nil, errs.ErrInvalidAuthToken
}

// certified uses the common name of a verified certificate as the user name, even if it is empty. An InProcess
// connection carries its own user name.
func (r *Resolver) certified(c Client, revision uint64) *auth.Identity {
	if c.Peer() == nil {
		return nil
	}
	if own, _ := c.Peer().AuthInfo.(InProcess); own.User != "" {
		return &auth.Identity{Name: own.User, Revision: revision}
	}
	if _, gateway := c.Metadata(MetaGateway); !r.Certificates || gateway {
		return nil
	}
	info, _ := c.Peer().AuthInfo.(credentials.TLSInfo)
	for _, chain := range info.State.VerifiedChains {
		if len(chain) > 0 {
			return &auth.Identity{Name: chain[0].Subject.CommonName, Revision: revision}
		}
	}
	return nil
}

// Of returns the user of the call that ctx belongs to. If this member has not applied the token's login yet, the
// method waits until everything committed so far is applied.
func (r *Resolver) Of(ctx context.Context) (auth.Caller, error) {
	v := r.Store.View()
	if !v.Enabled() {
		return auth.Caller{}, nil
	}
	if ctx.Value(rootKey{}) != nil {
		return v.For(&auth.Identity{Name: auth.Root, Revision: v.Revision()}), nil
	}
	who, err := r.Now(contextClient{ctx})
	if errors.Is(err, auth.ErrAhead) {
		if err := r.Linearize(ctx); err != nil {
			r.Logger.Warn("a token could not be checked: the login may not have arrived here yet", zap.Error(err))
			return who, errs.ErrInvalidAuthToken
		}
		who, err = r.Now(contextClient{ctx})
		if errors.Is(err, auth.ErrAhead) {
			err = errs.ErrInvalidAuthToken
		}
	}
	return who, err
}

// OfCall is like the Of method if c may block. Otherwise it returns ErrWouldBlock instead of waiting.
func (r *Resolver) OfCall(c *Call) (auth.Caller, error) {
	if c.MayBlock() {
		return r.Of(c.Context)
	}
	who, err := r.Now(c.Client)
	if errors.Is(err, auth.ErrAhead) {
		err = ErrWouldBlock
	}
	return who, err
}

// CheckRoot rejects every caller except root if authentication is enabled.
func (r *Resolver) CheckRoot(ctx context.Context) error { return r.check(ctx, auth.Caller.CheckRoot) }

// CheckKnown rejects anonymous callers if authentication is enabled.
func (r *Resolver) CheckKnown(ctx context.Context) error { return r.check(ctx, auth.Caller.CheckKnown) }

func (r *Resolver) check(ctx context.Context, check func(auth.Caller) error) error {
	who, err := r.Of(ctx)
	if err != nil {
		return err
	}
	return check(who)
}

// Known returns the user of a call. If authentication is enabled, it returns an error for a call without
// a user.
func (r *Resolver) Known(ctx context.Context) (auth.Caller, error) {
	who, err := r.Of(ctx)
	if err == nil {
		err = who.CheckKnown()
	}
	return who, err
}

// Name returns the name that a client has logged in with. It returns "" if the client has not logged in or
// authentication is disabled.
func (r *Resolver) Name(c Client) string {
	who, err := r.Now(c)
	if err != nil {
		return ""
	}
	return who.Name()
}

// Identity returns the name under which a client shares the member with others: user@host, or only the host if
// there is no user. If authentication is enabled, ok is false unless the client has proved who it is.
func (r *Resolver) Identity(c Client) (name string, ok bool) {
	user := r.Name(c)
	if user == "" && r.Store.View().Enabled() {
		return "", false
	}
	return traffic.ClientName(user, c.Peer()), true
}
