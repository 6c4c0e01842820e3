package control

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"keelson/internal/base/lifecycle"
)

// wrongPasswordPause slows down the guessing of passwords, which are checked one at a time.
const wrongPasswordPause = 100 * time.Millisecond

// Credentials identify the sender of a request.
type Credentials struct {
	User, Password string
	// CommonName is the name in the client's verified certificate, or "" if certificates do not name users.
	CommonName string
}

// Handler returns a handler that passes each request to the serve function and sends the result as JSON. The commonName
// function returns the name for Credentials, which the serve function must check.
func Handler(
	commonName func(*http.Request) string,
	serve func(*http.Request, Credentials) (any, *Error),
) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Browsers name the origin of every POST, and a web page must not be able to create or inspect a cluster.
		if r.Method != http.MethodPost || r.Header.Get("Origin") != "" {
			message := "cluster commands are POST requests, and cannot be sent from a web page"
			respond(w, http.StatusBadRequest, &Error{Kind: Invalid, Message: message})
			return
		}
		c := Credentials{CommonName: commonName(r)}
		c.User, c.Password, _ = r.BasicAuth()
		result, err := serve(r, c)
		if err != nil {
			respond(w, err.Kind.status(), err)
			return
		}
		respond(w, http.StatusOK, result)
	})
}

func (k ErrorKind) status() int {
	switch k {
	case Invalid:
		return http.StatusBadRequest
	case Denied:
		return http.StatusUnauthorized
	case NotYet, Elsewhere:
		return http.StatusServiceUnavailable
	default:
		return http.StatusConflict
	}
}

func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // fails only if the client has disconnected
}

// Throttle slows down the guessing of passwords. Its methods may be called from any goroutine.
type Throttle struct {
	life     *lifecycle.Group
	checking chan struct{} // holds a token while a password is checked
}

// NewThrottle returns a Throttle whose pauses end when the group stops.
func NewThrottle(life *lifecycle.Group) *Throttle {
	return &Throttle{life: life, checking: make(chan struct{}, 1)}
}

// Check returns the result of the accept function, or false if ctx ends first. Credentials with a password are checked
// one at a time, with a pause after each failure.
func (t *Throttle) Check(ctx context.Context, c Credentials, accept func() bool) bool {
	if c.Password == "" {
		return accept()
	}
	select {
	case t.checking <- struct{}{}:
		defer func() { <-t.checking }()
	case <-ctx.Done():
		return false
	}
	if accept() {
		return true
	}
	t.life.Sleep(t.life.Context(), wrongPasswordPause) // A client must not shorten the pause by disconnecting.
	return false
}
