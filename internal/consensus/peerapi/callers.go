package peerapi

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state/membership"
)

// Without peer certificates, anyone can connect to the peer port. None of etcd's endpoints on that port
// simply returns stored data, and Keelson must not expose data there either. Keelson's own endpoints
// therefore verify each request by calling back:
//
//	caller                                            receiver
//	request with its ID and a new nonce   ------->
//	                                      <-------    GET ConfirmPath at the member's peer URLs
//	204 if that request is in progress    ------->    serves the request
//
// So only a process that listens on a current member's peer URL is served. A nonce is valid for one
// method and URI, and only until the response begins, so there is no secret to store or revoke.

const (
	// ConfirmPath is where Calls must be served on the peer port.
	ConfirmPath = "/keelson/v1/confirm"

	extensionPrefix = "/keelson/"
	headerFrom      = "X-Server-From"
	headerNonce     = "X-Keelson-Nonce"
	headerCall      = "X-Keelson-Call" // the callID to confirm

	confirmTimeout = 5 * time.Second
	// rejectionLogInterval is the shortest time between two log lines about unverified callers.
	rejectionLogInterval = 5 * time.Second
)

// Calls tracks this member's requests to Keelson's own endpoints, and confirms them to the members
// that receive them. Its methods may be called from any goroutine.
type Calls struct {
	secret [32]byte

	mu      sync.Mutex
	count   uint64
	pending map[string]bool // by callID; one entry for each request in progress
}

// NewCalls returns a Calls that derives its nonces from the given secret, which must be random.
func NewCalls(secret [32]byte) *Calls { return &Calls{secret: secret, pending: map[string]bool{}} }

// callID identifies a request without revealing its nonce.
func callID(r *http.Request) string {
	sum := sha256.Sum256([]byte(r.Header.Get(headerNonce) + " " + r.Method + " " + r.URL.RequestURI()))
	return hex.EncodeToString(sum[:])
}

// Transport returns a client whose requests to Keelson's own endpoints can be verified as coming
// from the member with the given ID. Other requests pass through unchanged.
func (c *Calls) Transport(next http.RoundTripper, id base.MemberID) http.RoundTripper {
	return callTransport{calls: c, next: next, id: id}
}

type callTransport struct {
	calls *Calls
	next  http.RoundTripper
	id    base.MemberID
}

func (t callTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if !strings.HasPrefix(r.URL.Path, extensionPrefix) {
		return t.next.RoundTrip(r)
	}
	r = r.Clone(r.Context())
	r.Header.Set(headerFrom, t.id.String())
	id := t.calls.begin(r)
	defer t.calls.end(id)
	return t.next.RoundTrip(r)
}

// begin adds a nonce to r and returns its callID.
func (c *Calls) begin(r *http.Request) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count++
	nonce := sha256.Sum256(fmt.Appendf(nil, "%x %d", c.secret, c.count))
	r.Header.Set(headerNonce, hex.EncodeToString(nonce[:]))
	id := callID(r)
	c.pending[id] = true
	return id
}

func (c *Calls) end(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.pending, id)
}

// ServeHTTP confirms a request that is in progress. It responds to anything else with 404, as etcd would.
func (c *Calls) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	pending := c.pending[r.Header.Get(headerCall)]
	c.mu.Unlock()
	if !pending {
		http.NotFound(w, r)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// Verifier checks that requests come from current members. Set its fields before the first use.
type Verifier struct {
	Members *membership.Store
	HTTP    http.RoundTripper // for calling back
	Clock   clock.Clock
	Logger  *zap.Logger
	Panics  *lifecycle.Guard // recovers panics while calling back; may be nil

	mu      sync.Mutex
	nextLog time.Time
}

// MemberHandler serves a request whose sender has been verified. The caller argument is the sending member.
type MemberHandler func(w http.ResponseWriter, r *http.Request, caller membership.Member)

// Guard returns a handler that passes on only verified requests.
func (v *Verifier) Guard(next MemberHandler) http.Handler {
	return v.Hide(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, _ := strconv.ParseUint(r.Header.Get(headerFrom), 16, 64) // 0 is never a member
		caller, err := v.Verify(r, base.MemberID(id))
		if err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized) // never 403, which makes etcd exit
			return
		}
		next(w, r, caller)
	}))
}

// Hide returns a handler that responds as etcd does, with 404, to requests that were not sent by
// Calls.Transport. Requests that get through are not yet verified, so the next handler must call Verify.
func (v *Verifier) Hide(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(headerNonce) == "" {
			v.logRejected(r, errors.New("the caller does not identify itself"))
			http.NotFound(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// Verify returns the member with the given ID if it is a current member and confirms that it sent r.
func (v *Verifier) Verify(r *http.Request, id base.MemberID) (membership.Member, error) {
	caller, ok := v.Members.Get(id)
	var err error
	if ok {
		err = v.callBack(r, caller)
	} else {
		err = fmt.Errorf("%s is not a member", id)
	}
	if err != nil {
		v.logRejected(r, err)
		return membership.Member{}, err
	}
	return caller, nil
}

// callBack asks all peer URLs at once, because some of them may be unreachable from here.
func (v *Verifier) callBack(r *http.Request, caller membership.Member) error {
	ctx, cancel := lifecycle.New(v.Clock).WithTimeout(r.Context(), confirmTimeout)
	defer cancel()
	client, call := Client{HTTP: v.HTTP}, callID(r)
	confirmed := make(chan bool, len(caller.PeerURLs))
	for _, url := range caller.PeerURLs {
		go func() {
			ok := false
			v.Panics.Run("confirm a peer request", func() { ok = client.confirm(ctx, url, call) })
			confirmed <- ok
		}()
	}
	for range caller.PeerURLs {
		if <-confirmed {
			return nil
		}
	}
	return fmt.Errorf(
		"member %q did not confirm the request at its peer URLs %v; check that the other members can connect to them",
		caller.Name,
		caller.PeerURLs,
	)
}

func (c *Client) confirm(ctx context.Context, url, call string) bool {
	header := http.Header{}
	header.Set(headerCall, call)
	r, err := c.send(ctx, http.MethodGet, url+ConfirmPath, header, nil, maxSmallReply)
	return err == nil && r.status == http.StatusNoContent
}

func (v *Verifier) logRejected(r *http.Request, reason error) {
	now := v.Clock.Now()
	v.mu.Lock()
	defer v.mu.Unlock()
	if now.Before(v.nextLog) {
		return
	}
	v.nextLog = now.Add(rejectionLogInterval)
	v.Logger.Warn("rejected a request on the peer port that no member has confirmed",
		zap.String("path", r.URL.EscapedPath()), zap.String("remote-addr", r.RemoteAddr), zap.Error(reason))
}

// Audit logs that a verified request reads data or changes the membership.
func Audit(lg *zap.Logger, text string, r *http.Request, caller membership.Member, fields ...zap.Field) {
	lg.Info(text, append(fields, zap.Stringer("remote-peer-id", caller.ID),
		zap.String("remote-peer-name", caller.Name), zap.String("remote-addr", r.RemoteAddr))...)
}
