package hosted

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/config"
	"keelson/internal/config/tlsconf"
	"keelson/internal/frontend/console"
	"keelson/internal/state/auth"
)

// Host implements console.Host for a member. What a browser needs depends on what clients need:
//
//	clients need                  the browser needs
//	a certificate, a unix socket  a code, which only a client can get
//	a user                        the user's password, or a code
//	nothing                       nothing on loopback, else a code
type Host struct {
	Config *config.Config
	Calls  *Calls
	TLS    *tlsconf.Side // the client port's TLS settings; may be nil
	Clock  clock.Clock
}

// isOpen reports whether clients can connect without any credentials. With --auth-file they never can, because
// they are rejected while authentication is off.
func (h *Host) isOpen() bool {
	return h.Config.Auth.File == "" && !h.Config.ClientsAreRestricted() && !h.Calls.Auth.View().Enabled()
}

// Check returns an error if the console would be reachable over the network without authentication.
func (h *Host) Check() error {
	for _, u := range h.Config.Listen.Console {
		if h.isOpen() && !config.IsLoopback(u) {
			return fmt.Errorf(
				"--listen-console-urls: %s can be reached from outside and nobody would have to log in; "+
					"enable auth, or use http://127.0.0.1:%s",
				u.Hostname(),
				u.Port(),
			)
		}
	}
	return nil
}

// Anonymous implements console.Host.
func (h *Host) Anonymous(r *http.Request) *console.Login {
	if local, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr); !ok || !local.IP.IsLoopback() ||
		!h.isOpen() {
		return nil
	}
	return h.login("")
}

// TakesPasswords implements console.Host.
func (h *Host) TakesPasswords() bool {
	return !h.Config.ClientsAreRestricted() && h.Calls.Auth.View().Enabled()
}

// SignIn implements console.Host. It discards the token, which would expire long before the session.
func (h *Host) SignIn(ctx context.Context, user, password string) (*console.Login, error) {
	for range 2 { // this member may learn of a new password during the first attempt
		l := h.login(user)
		request := &pb.AuthenticateRequest{Name: user, Password: password}
		if _, err := pb.NewAuthClient(cluster{calls: h.Calls}).Authenticate(ctx, request); err != nil {
			return nil, err
		}
		if l.Valid() {
			return l, nil
		}
	}
	return nil, errs.ErrAuthFailed
}

// LoginOf returns the login for a caller on the client port. It rejects an outdated token, and a
// certificate that does not name a user.
func (h *Host) LoginOf(who auth.Caller) (*console.Login, error) {
	l := h.login(who.Name())
	if err := who.CheckStill(h.Calls.Auth); err != nil {
		return nil, err
	}
	if !l.Valid() {
		return nil, errs.ErrPermissionDenied
	}
	return l, nil
}

// BindToCertificate makes a login end when the client certificate of the call that ctx belongs to is revoked or loses
// its CA. This applies even if the user came from a token, because the certificate is what let the client in.
func (h *Host) BindToCertificate(ctx context.Context, l *console.Login) {
	p, ok := peer.FromContext(ctx)
	if !ok || h.TLS == nil {
		return
	}
	info, _ := p.AuthInfo.(credentials.TLSInfo)
	valid, trusted := l.Valid, h.TLS.StillTrusts(info.State, h.Clock.Now)
	l.Valid = func() bool { return valid() && trusted() }
}

// login returns a login that ends when authentication is switched on or off, the user is deleted, or
// the password changes.
func (h *Host) login(user string) *console.Login {
	hash, existed := h.Calls.Auth.View().PasswordHash(user)
	return &console.Login{User: user, Cluster: cluster{h.Calls, user}, Valid: func() bool {
		v := h.Calls.Auth.View()
		if !v.Enabled() {
			return user == ""
		}
		now, exists := v.PasswordHash(user)
		return existed && exists && now == hash
	}}
}

// HasName implements console.Host.
func (h *Host) HasName(name string) bool {
	advertised := slices.ContainsFunc(
		h.Config.Advertise.Client,
		func(u url.URL) bool { return strings.EqualFold(u.Hostname(), name) },
	)
	return advertised || h.TLS != nil && h.TLS.IsFor(name)
}
