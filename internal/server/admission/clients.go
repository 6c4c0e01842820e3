package admission

import (
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/peer"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/traffic"
)

// Origin is where a request comes from. The zero value is the member itself.
type Origin struct {
	Peer *peer.Peer
	User string // empty if there is no user
}

// Addr identifies the connection, because each connection's address is a distinct pointer. It is nil for the
// member itself.
func (o Origin) Addr() net.Addr {
	if o.Peer == nil {
		return nil
	}
	return o.Peer.Addr
}

const (
	// Beyond maxClients, each new client is hashed by name into one of sharedClients shared entries.
	maxClients    = 1024
	sharedClients = 64
	// idleAfter is how long a connection must go without a request before it may be forgotten.
	idleAfter = 10 * time.Second
	// countPeriod is the time that one set of counters covers. The current and the previous set are kept.
	countPeriod = 30 * time.Second
	// keptRejections is how many recent rejections are kept for each client.
	keptRejections = 8
)

// conn is a connection. Its first request decides which client it belongs to.
type conn struct {
	client   *client
	lines    [gates]line
	applying time.Duration // moving average of the time it takes to apply the connection's writes
	tickets  int           // number of waiting or running tickets
	used     bool          // whether there has been a request since the last sweep
}

type client struct {
	name       string
	flows      [gates][lanes]flow
	conns      int
	queued     int
	counts     [2]counts            // for the current and the previous period
	rejections []*keelsonv1.Refusal // newest first; each is immutable
	noticed    time.Time
	delay      float64 // the result of recentDelay at delayedAt
	delayedAt  time.Time
}

type counts struct {
	started, rejected int64
	cost              time.Duration
	waits             Histogram
}

func (c *Controller) connLocked(from Origin) *conn {
	cn := c.conns[from.Addr()]
	if cn == nil {
		name := traffic.ClientName(from.User, from.Peer)
		if c.clients[name] == nil && len(c.clients) >= maxClients {
			name = fmt.Sprintf("(others %d)", crc32.ChecksumIEEE([]byte(name))%sharedClients)
		}
		if c.clients[name] == nil {
			c.clients[name] = &client{name: name}
		}
		cn = &conn{client: c.clients[name]}
		cn.client.conns++
		c.conns[from.Addr()] = cn
	}
	cn.used = true
	return cn
}

// forgetLocked drops idle connections and old counters, and then clients that have no connections or counters left.
func (c *Controller) forgetLocked(now time.Time) {
	if now.Sub(c.swept) >= idleAfter {
		c.swept = now
		for addr, cn := range c.conns {
			if !cn.used && cn.tickets == 0 {
				cn.client.conns--
				delete(c.conns, addr)
			}
			cn.used = false
		}
	}
	if now.Sub(c.counted[0]) >= countPeriod {
		c.counted = [2]time.Time{now, c.counted[0]}
		for name, cl := range c.clients {
			cl.counts = [2]counts{1: cl.counts[0]}
			if cl.conns == 0 && cl.counts[1] == (counts{}) {
				delete(c.clients, name)
			}
		}
	}
}

func (c *Controller) waitedLocked(t *Ticket, now time.Time) {
	d := max(now.Sub(t.since), 0)
	t.conn.client.counts[0].waits.add(d)
	c.totals[t.Lane].Waits.add(d)
	if d >= longWait {
		c.noteDelayLocked(t, d, now)
	}
}

// Reason is the kind of a Rejection.
type Reason uint8

// The reasons for rejecting a request. docs/operate/fairness.md explains them.
const (
	Timeout Reason = iota
	Limit
	reasons
)

func (r Reason) String() string {
	return [reasons]string{"timeout", "limit"}[r]
}

// Rejection says why a request was not started.
type Rejection struct {
	Reason Reason
	Text   string // printable ASCII
}

func (r *Rejection) Error() string { return r.Text }

// rejectLocked records a rejection and returns it as an error.
func (c *Controller) rejectLocked(
	cl *client,
	lane Lane,
	request string,
	cost time.Duration,
	why *Rejection,
	now time.Time,
) error {
	c.totals[lane].Rejected[why.Reason]++
	cl.counts[0].rejected++
	if c.cfg.HideKeys {
		request, _, _ = strings.Cut(request, " ") // see Describe
	}
	cl.rejections = slices.Insert(cl.rejections[:min(len(cl.rejections), keptRejections-1)], 0, &keelsonv1.Refusal{
		UnixMs:  now.UnixMilli(),
		Request: request,
		Lane:    lane.String(),
		CostUs:  cost.Microseconds(),
		Reason:  why.Reason.String(),
		Text:    why.Text,
	})
	if now.Sub(cl.noticed) >= time.Minute && len(c.notices) < maxClients {
		cl.noticed = now
		c.notices = append(c.notices, Notice{cl.name, why.Text})
	}
	return why
}

// Notice describes a rejection for the log. Each client causes at most one notice per minute.
type Notice struct{ Client, Text string }

// TakeNotices returns the notices since the last call.
func (c *Controller) TakeNotices() []Notice {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.notices
	c.notices = nil
	return all
}
