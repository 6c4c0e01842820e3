package console

import (
	"context"
	"maps"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// cookieFor returns the session cookie without a value. Without TLS the name includes the port, so
// that two consoles on one machine do not overwrite each other's cookie.
func cookieFor(r *http.Request) *http.Cookie {
	c := &http.Cookie{
		Name:     "keelson-" + (&url.URL{Host: r.Host}).Port(),
		Path:     "/",
		HttpOnly: true,
		SameSite: http.SameSiteStrictMode,
	}
	if r.TLS != nil {
		c.Name, c.Secure = "__Host-keelson", true
	}
	return c
}

// sessionOf returns the session of a request, or nil if the user must sign in.
func (c *Console) sessionOf(r *http.Request) *session {
	if cookie, err := r.Cookie(cookieFor(r).Name); err == nil {
		if s := c.sessions.find(cookie.Value, r.Header.Get("X-Keelson-Proof")); s != nil {
			return s
		}
	}
	if c.cfg.Host != nil {
		if l := c.cfg.Host.Anonymous(r); l != nil {
			return &session{Login: l}
		}
	}
	return nil
}

type loginRequest struct{ Code, User, Password string }

type loginResponse struct {
	OnMember  bool   `json:"on_member"`
	Passwords bool   `json:"passwords"`
	SignedIn  bool   `json:"signed_in"`
	Proof     string `json:"proof,omitempty"`
	User      string `json:"user,omitempty"`
	Write     bool   `json:"write,omitempty"`
}

// login signs in with a code or a password. If the request has neither, login describes the current session.
func (c *Console) login(ctx context.Context, x *call, q loginRequest) (_ any, err error) {
	a := loginResponse{OnMember: c.cfg.Host != nil, Passwords: c.cfg.Host != nil && c.cfg.Host.TakesPasswords()}
	var l *Login
	switch {
	case q.Code != "":
		l = c.sessions.useCode(q.Code)
		if l == nil {
			return nil, signInError("This link has expired or has already been used.")
		}
		if c.cfg.CodeUsed != nil {
			c.cfg.CodeUsed()
		}
	case q.User != "" && a.Passwords:
		if l, err = c.checkPassword(ctx, x.r, q); err != nil {
			return nil, err
		}
	case q.User != "":
		return nil, signInError("This console does not accept passwords.")
	default:
		if x.session != nil {
			a.SignedIn, a.Proof, a.User, a.Write = true, x.proof, x.User, c.cfg.Write
		}
		return a, nil
	}
	cookie := cookieFor(x.r)
	cookie.Value, a.Proof = c.sessions.begin(l)
	http.SetCookie(x.w, cookie)
	c.cfg.Logger.Info("signed in to the console", zap.String("user", l.User), zap.String("remote-addr", x.r.RemoteAddr))
	a.SignedIn, a.User, a.Write = true, l.User, c.cfg.Write
	return a, nil
}

func (c *Console) checkPassword(ctx context.Context, r *http.Request, q loginRequest) (*Login, error) {
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	// Count the attempt before checking it, so that concurrent attempts are limited too.
	if !c.failures.add(address, c.cfg.Clock.Now()) {
		return nil, busyError("Too many attempts. Try again in a minute.")
	}
	l, err := c.cfg.Host.SignIn(ctx, q.User, q.Password)
	switch status.Code(err) {
	case codes.OK:
		c.failures.remove(address)
		return l, nil
	case codes.DeadlineExceeded, codes.Unavailable:
		return nil, &apiError{
			http.StatusServiceUnavailable,
			"unavailable",
			"The password could not be checked. Signing in requires the cluster to have a leader.",
		}
	}
	return nil, signInError("Incorrect user name or password.")
}

func (c *Console) logout(_ context.Context, x *call, _ none) (any, error) {
	c.sessions.end(x.session)
	cookie := cookieFor(x.r)
	cookie.MaxAge = -1
	http.SetCookie(x.w, cookie)
	return none{}, nil
}

const (
	maxFailures = 5 // per address and minute
	// maxAddresses limits how many addresses with recent failures are tracked. At the limit, other
	// addresses have to wait, but sign-in codes still work.
	maxAddresses = 1024
)

// failures counts wrong passwords by address.
type failures struct {
	mu        sync.Mutex
	byAddress map[string]failure
}

type failure struct {
	count int
	last  time.Time
}

// add records a failed attempt. It returns false if the address has had too many failures.
func (fs *failures) add(address string, now time.Time) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.byAddress == nil {
		fs.byAddress = map[string]failure{}
	}
	maps.DeleteFunc(fs.byAddress, func(_ string, f failure) bool { return f.count == 0 || now.Sub(f.last) >= time.Minute })
	f, known := fs.byAddress[address]
	if f.count >= maxFailures || !known && len(fs.byAddress) >= maxAddresses {
		return false
	}
	fs.byAddress[address] = failure{f.count + 1, now}
	return true
}

// remove undoes one call to the add method.
func (fs *failures) remove(address string) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.byAddress[address]; f.count > 0 {
		fs.byAddress[address] = failure{f.count - 1, f.last}
	}
}
