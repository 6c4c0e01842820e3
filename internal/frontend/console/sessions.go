package console

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"keelson/internal/base/clock"
)

const (
	maxSessions = 256 // also limits unused codes
	sessionIdle = 30 * time.Minute
	sessionLife = 12 * time.Hour
)

// session is a signed-in browser, or a code that has not been used yet.
type session struct {
	*Login
	// proof is a second secret, which the page keeps and sends in a header. Browsers send a cookie to
	// all ports of a host, so another server on the same machine can learn the cookie.
	proof    string
	readable atomic.Pointer[readable]

	ends, hardDeadline time.Time // guarded by sessions.mu
}

type sessions struct {
	clock clock.Clock

	mu               sync.Mutex
	byCookie, byCode map[string]*session
}

func newSessions(c clock.Clock) *sessions {
	return &sessions{clock: c, byCookie: map[string]*session{}, byCode: map[string]*session{}}
}

func newSecret() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // rand.Read never fails
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// add stores a session under a new secret. At the limit, the user with the most sessions loses the
// session that expires first.
func (ss *sessions) add(to map[string]*session, s *session) (secret string) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	now := ss.clock.Now()
	maps.DeleteFunc(to, func(_ string, s *session) bool { return now.After(s.ends) })
	if len(to) >= maxSessions {
		count := map[string]int{}
		for _, s := range to {
			count[s.User]++
		}
		drop := ""
		for secret, s := range to {
			if d := to[drop]; d == nil || count[s.User] > count[d.User] || s.User == d.User && s.ends.Before(d.ends) {
				drop = secret
			}
		}
		delete(to, drop)
	}
	secret = newSecret()
	to[secret] = s
	return secret
}

func (ss *sessions) newCode(l *Login, within time.Duration) string {
	return ss.add(ss.byCode, &session{Login: l, ends: ss.clock.Now().Add(within)})
}

// useCode consumes a code and returns its login, or nil if the code is unknown, used or expired.
func (ss *sessions) useCode(code string) *Login {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	s := ss.byCode[code]
	delete(ss.byCode, code)
	if s == nil || ss.hasEndedLocked(s) {
		return nil
	}
	return s.Login
}

func (ss *sessions) begin(l *Login) (cookie, proof string) {
	now := ss.clock.Now()
	s := &session{Login: l, proof: newSecret(), ends: now.Add(sessionIdle), hardDeadline: now.Add(sessionLife)}
	return ss.add(ss.byCookie, s), s.proof
}

// find returns the matching session and extends its lifetime. It returns nil if there is none.
func (ss *sessions) find(cookie, proof string) *session {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	s := ss.byCookie[cookie]
	if s == nil || subtle.ConstantTimeCompare([]byte(proof), []byte(s.proof)) == 0 {
		return nil
	}
	if ss.hasEndedLocked(s) {
		delete(ss.byCookie, cookie)
		return nil
	}
	s.ends = ss.clock.Now().Add(sessionIdle)
	if s.ends.After(s.hardDeadline) {
		s.ends = s.hardDeadline
	}
	return s
}

func (ss *sessions) hasEndedLocked(s *session) bool {
	return ss.clock.Now().After(s.ends) || s.Valid != nil && !s.Valid()
}

func (ss *sessions) end(s *session) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	maps.DeleteFunc(ss.byCookie, func(_ string, other *session) bool { return other == s })
}
