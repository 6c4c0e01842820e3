package admission

import "time"

const (
	// longWait is the time in a queue from which a request counts as delayed. It is far above the waits that a
	// short burst or a closed loop of ordinary clients causes.
	longWait = 50 * time.Millisecond
	// An overload is reported once requests were delayed in overloadSeconds different seconds of the last
	// overloadMemory, or one was rejected in that time.
	overloadSeconds = 3
	overloadMemory  = 12 * time.Second
)

// Strain tells a lasting overload from a burst. The zero value has seen nothing. It is not safe for concurrent use.
type Strain struct {
	delayed  [overloadSeconds]time.Time // at least a second apart, oldest first
	rejected time.Time
}

// NoteDelay records that a request was delayed.
func (s *Strain) NoteDelay(now time.Time) {
	const newest = overloadSeconds - 1
	if now.Sub(s.delayed[newest]) >= time.Second {
		copy(s.delayed[:], s.delayed[1:])
		s.delayed[newest] = now
	}
}

// NoteRejection records that a request was rejected for lack of capacity.
func (s *Strain) NoteRejection(now time.Time) { s.rejected = now }

// Overloaded reports whether requests were recently rejected, or delayed again and again.
func (s *Strain) Overloaded(now time.Time) bool {
	return s.Rejected(now) || now.Sub(s.delayed[0]) < overloadMemory
}

// Rejected reports whether a request was recently rejected.
func (s *Strain) Rejected(now time.Time) bool { return now.Sub(s.rejected) < overloadMemory }

// noteDelayLocked records a long wait, unless it was a write that waited for the end of an outage.
func (c *Controller) noteDelayLocked(t *Ticket, waited time.Duration, now time.Time) {
	outage := t.since.Before(c.resumed) || now.Sub(c.applied) > outageAfter
	if outage && t.gate == &c.gates[writes] {
		return
	}
	c.strain.NoteDelay(now)
	cl := t.conn.client
	cl.delay, cl.delayedAt = cl.recentDelay(now)+waited.Seconds(), now
}

// recentDelay returns the sum of the client's long waits in seconds, in which older waits count less and less.
func (cl *client) recentDelay(now time.Time) float64 {
	return cl.delay * max(1-float64(now.Sub(cl.delayedAt))/float64(overloadMemory), 0)
}

// Overload describes a recent overload of the queues. Rejections by a rule of the limits file are not part of one,
// because the operator has asked for them.
type Overload struct {
	// Client is the one whose requests have waited the most. Fair queueing makes the client that asks for more than
	// its share wait, so that is the client that causes the overload. It may be empty.
	Client string
	// Rejected means that writes were rejected because they had waited for Config.MaxQueueTime.
	Rejected bool
}

// Overload returns the current overload, or false if there is none.
func (c *Controller) Overload(now time.Time) (Overload, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.strain.Overloaded(now) {
		return Overload{}, false
	}
	o, most := Overload{Rejected: c.strain.Rejected(now)}, 0.0
	for name, cl := range c.clients {
		if delay := cl.recentDelay(now); delay > most || delay == most && name < o.Client {
			o.Client, most = name, delay
		}
	}
	return o, true
}
