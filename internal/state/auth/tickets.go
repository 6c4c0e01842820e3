package auth

import (
	"container/list"
	"sync"
	"time"
)

// tickets is a bounded map from token to user. When it is full, the least recently used token is evicted.
type tickets struct {
	now func() time.Time
	max int

	mu sync.Mutex
	// Guarded by mu.
	byToken map[string]*list.Element
	used    *list.List // of *ticket, the most recently used first
}

type ticket struct {
	token string
	who   Identity
	until time.Time // zero if the ticket never expires
}

func newTickets(now func() time.Time, limit int) tickets {
	return tickets{now: now, max: limit, byToken: map[string]*list.Element{}, used: list.New()}
}

// add stores a token unless it is already known.
func (t *tickets) add(k ticket) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, known := t.byToken[k.token]; known {
		return
	}
	t.byToken[k.token] = t.used.PushFront(&k)
	for e := t.used.Back(); e != nil && (t.used.Len() > t.max || t.isExpiredLocked(e)); e = t.used.Back() {
		t.dropLocked(e)
	}
}

// find returns the user that a token belongs to. If ttl is positive, the token's expiry is reset to ttl from now.
func (t *tickets) find(token string, ttl time.Duration) (Identity, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.byToken[token]
	switch {
	case !ok:
		return Identity{}, false
	case t.isExpiredLocked(e):
		t.dropLocked(e)
		return Identity{}, false
	}
	t.used.MoveToFront(e)
	k := e.Value.(*ticket)
	if ttl > 0 {
		k.until = t.now().Add(ttl)
	}
	return k.who, true
}

// forget removes the tokens of the matching users.
func (t *tickets) forget(whose func(user string) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for e := t.used.Front(); e != nil; {
		next := e.Next()
		if whose(e.Value.(*ticket).who.Name) {
			t.dropLocked(e)
		}
		e = next
	}
}

func (t *tickets) isExpiredLocked(e *list.Element) bool {
	until := e.Value.(*ticket).until
	return !until.IsZero() && t.now().After(until)
}

func (t *tickets) dropLocked(e *list.Element) {
	delete(t.byToken, e.Value.(*ticket).token)
	t.used.Remove(e)
}

// memoryBytes estimates the memory of the tickets, assuming that all tokens are as long as the latest one.
func (t *tickets) memoryBytes() int64 {
	const ticketBytes = 200 // without the token
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.byToken) == 0 {
		return 0
	}
	latest := t.used.Front().Value.(*ticket)
	return int64(len(t.byToken) * (ticketBytes + len(latest.token)))
}
