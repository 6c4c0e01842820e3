package caller

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/auth"
)

// log models what the member has applied. The log contains one login, whose token is "t".
type log struct {
	auth.Nobody
	applied, login base.Index
	lookup         func() // called when a token is looked up
}

func (l *log) KnownFrom(token string) uint64 {
	if token != "t" {
		return 0
	}
	return uint64(l.login)
}

func (l *log) Identify(token string, revision uint64) (*auth.Identity, bool) {
	known := token == "t" && l.applied >= l.login
	if l.lookup != nil {
		l.lookup()
	}
	return &auth.Identity{Name: "ann", Revision: revision}, known
}

// newResolver returns the Resolver of a member with authentication enabled. Its Linearize function applies
// the log up to the committed index.
func newResolver(t *testing.T, l *log, committed base.Index) *Resolver {
	t.Helper()
	s := auth.NewStore()
	for _, err := range []error{
		s.AddUser(auth.Root, "", nil), s.GrantRole(auth.Root, auth.Root), s.AddUser("ann", "", nil),
		s.AddUser("bob", "", nil), s.Enable(),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	return &Resolver{
		Store: s, Tokens: l, Certificates: true, Logger: zap.NewNop(),
		Applied:   func() base.Index { return l.applied },
		Linearize: func(context.Context) error { l.applied = committed; return nil },
	}
}

// call returns the context of a call with the given metadata, from a client that has the given user's certificate.
// The user "-" means no certificate.
func call(ctx context.Context, user string, md ...string) context.Context {
	p := &peer.Peer{}
	if user != "-" {
		p.AuthInfo = credentials.TLSInfo{State: tls.ConnectionState{
			VerifiedChains: [][]*x509.Certificate{
				{{Subject: pkix.Name{CommonName: user}}, {Subject: pkix.Name{CommonName: "the authority"}}},
			},
		}}
	}
	return metadata.NewIncomingContext(peer.NewContext(ctx, p), metadata.Pairs(md...))
}

// TestWho checks the table in the package comment.
func TestWho(t *testing.T) {
	r := newResolver(t, &log{applied: 5, login: 5}, 5)
	for _, c := range []struct {
		name string
		ctx  context.Context
		want string
		err  error
	}{
		{"token", call(t.Context(), "-", MetaToken, "t"), "ann", nil},
		{"token of HTTP", call(t.Context(), "-", metaAuthorization, "t"), "ann", nil},
		{"token with its scheme", call(t.Context(), "-", metaAuthorization, "Bearer t"), "ann", nil},
		{"token and certificate", call(t.Context(), "bob", MetaToken, "t"), "ann", nil},
		{"unknown token and certificate", call(t.Context(), "bob", MetaToken, "x"), "", errs.ErrInvalidAuthToken},
		{"empty token and certificate", call(t.Context(), "bob", MetaToken, ""), "", errs.ErrInvalidAuthToken},
		{"certificate", call(t.Context(), "bob"), "bob", nil},
		{"certificate of the gateway", call(t.Context(), "bob", MetaGateway, "*/*"), "", nil},
		{"token through the gateway", call(t.Context(), "bob", MetaGateway, "*/*", MetaToken, "t"), "ann", nil},
		{"neither", call(t.Context(), "-"), "", nil},
		{"no connection", t.Context(), "", nil},
		{"the member", AsRoot(t.Context()), auth.Root, nil},
		{"for another member", WithToken(t.Context(), TokenOf(call(t.Context(), "-", metaAuthorization, "t"))), "ann", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			if who, err := r.Of(c.ctx); who.Name() != c.want || !errors.Is(err, c.err) {
				t.Errorf("Of = %q, %v; want %q, %v", who.Name(), err, c.want, c.err)
			}
		})
	}
	r.Certificates = false
	if who, err := r.Of(call(t.Context(), auth.Root)); who.Name() != "" || err != nil {
		t.Errorf("Of without --client-cert-auth = %q, %v; want no user and no error", who.Name(), err)
	}
}

// TestChecks checks that an anonymous caller may do almost nothing and only root may do everything, unless
// authentication is disabled.
func TestChecks(t *testing.T) {
	r := newResolver(t, &log{}, 0)
	for _, c := range []struct {
		user        string
		known, root error
	}{
		{"-", errs.ErrUserEmpty, errs.ErrUserEmpty}, {"ann", nil, errs.ErrPermissionDenied}, {auth.Root, nil, nil},
	} {
		ctx := call(t.Context(), c.user)
		if err := r.CheckKnown(ctx); !errors.Is(err, c.known) {
			t.Errorf("CheckKnown(%q): got error %v, want %v", c.user, err, c.known)
		}
		if err := r.CheckRoot(ctx); !errors.Is(err, c.root) {
			t.Errorf("CheckRoot(%q): got error %v, want %v", c.user, err, c.root)
		}
	}
	unknown := call(t.Context(), auth.Root, MetaToken, "x")
	if err := r.CheckRoot(unknown); !errors.Is(err, errs.ErrInvalidAuthToken) {
		t.Errorf("CheckRoot with an unknown token: got error %v, want %v", err, errs.ErrInvalidAuthToken)
	}
	r.Store = auth.NewStore()
	if err := r.CheckRoot(unknown); err != nil {
		t.Errorf("CheckRoot with authentication disabled = %v, want nil", err)
	}
}

// TestLoginAhead checks that an unknown token is checked again once all committed entries have been applied. Only
// then is the token reported as invalid.
func TestLoginAhead(t *testing.T) {
	ctx := call(t.Context(), "-", MetaToken, "t")
	l := &log{applied: 4, login: 5}
	r := newResolver(t, l, 5)
	if _, err := r.Now(FromContext(ctx)); !errors.Is(err, auth.ErrAhead) {
		t.Errorf("Now before the login is applied: got error %v, want %v", err, auth.ErrAhead)
	}
	if who, err := r.Of(ctx); who.Name() != "ann" || err != nil {
		t.Errorf("Of = %q, %v; want \"ann\", nil", who.Name(), err)
	}

	// The login is applied just after the token lookup.
	*l = log{applied: 4, login: 5, lookup: func() { l.applied = 5 }}
	if _, err := r.Now(FromContext(ctx)); !errors.Is(err, auth.ErrAhead) {
		t.Errorf("Now with the login applied during the lookup: got error %v, want %v", err, auth.ErrAhead)
	}

	*l = log{applied: 4, login: 100} // a made-up token
	if _, err := r.Of(ctx); !errors.Is(err, errs.ErrInvalidAuthToken) {
		t.Errorf("Of with a made-up token: got error %v, want %v", err, errs.ErrInvalidAuthToken)
	}
	r.Linearize = func(context.Context) error { return errs.ErrTimeout }
	if _, err := r.Of(ctx); !errors.Is(err, errs.ErrInvalidAuthToken) {
		t.Errorf("Of without a quorum: got error %v, want %v", err, errs.ErrInvalidAuthToken)
	}
}
