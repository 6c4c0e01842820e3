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
)

// Resolver finds the user of a request. All methods may be called from any goroutine.
type Resolver struct {
	Store  *auth.Store
	Tokens auth.Tokens
	// Certificates takes the common name of a certificate for the user's.
	Certificates bool
	Applied      func() base.Index
	// Linearize waits until this member knows all that was committed.
	Linearize func(context.Context) error
	Logger    *zap.Logger
}

// Now returns the user of a call without waiting. auth.ErrAhead means that the login of the
// token is not applied here yet: use Of.
func (r *Resolver) Now(c Client) (auth.Caller, error) {
	v := r.Store.View()
	if !v.Enabled() {
		return auth.Caller{}, nil
	}
	who, err := r.identify(c, v.Revision())
	return v.For(who), err
}

// identify returns the user, or nil for none.
func (r *Resolver) identify(c Client, revision uint64) (*auth.Identity, error) {
	token, ok := token(c)
	if !ok {
		return r.certified(c, revision), nil
	}
	token = strings.TrimPrefix(token, "Bearer ")
	applied := r.Applied() // before, so that a login that comes between is not missed
	who, ok := r.Tokens.Identify(token, revision)
	switch {
	case ok:
		return who, nil
	case base.Index(r.Tokens.KnownFrom(token)) > applied:
		return nil, auth.ErrAhead
	}
	return nil, errs.ErrInvalidAuthToken
}

// certified takes the common name of a verified certificate for the user's name, also
// when it is empty. An InProcess connection names its user itself.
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

// Of returns the user of a context. If the login of its token is not applied here yet, it waits
// until everything is applied that is committed now.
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
		if who, err = r.Now(contextClient{ctx}); errors.Is(err, auth.ErrAhead) {
			err = errs.ErrInvalidAuthToken
		}
	}
	return who, err
}

// CheckRoot refuses every caller but root, while authentication is on.
func (r *Resolver) CheckRoot(ctx context.Context) error { return r.check(ctx, auth.Caller.CheckRoot) }

// CheckKnown refuses callers without a user, while authentication is on.
func (r *Resolver) CheckKnown(ctx context.Context) error { return r.check(ctx, auth.Caller.CheckKnown) }

func (r *Resolver) check(ctx context.Context, check func(auth.Caller) error) error {
	who, err := r.Of(ctx)
	if err != nil {
		return err
	}
	return check(who)
}
