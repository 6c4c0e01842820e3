package grpcserver

import (
	"time"

	"golang.org/x/net/http2"
)

// These are grpc-go's defaults.
const (
	defaultMinPing      = 5 * time.Minute
	defaultPingInterval = 2 * time.Hour
	defaultPingTimeout  = 20 * time.Second
	// idlePing is the minimum interval between pings from a client that has no open calls.
	idlePing = 2 * time.Hour
	// maxPingStrikes is how many pings may come too early.
	maxPingStrikes = 2
)

// lingerTime is how long a client has to close the connection after the last frame.
const lingerTime = instant(time.Second)

// keepalive tracks a connection's pings and timers. It is guarded by conn.mu.
type keepalive struct {
	// The disabled field means that the server neither sends pings nor counts a client's early pings as strikes.
	disabled bool

	armed          instant // the earliest tick that was requested, or 0 if there is none
	handshakeUntil instant // deadline for the first SETTINGS frame, or 0 once it has arrived

	// These fields track the client's pings.
	lastPing instant
	strikes  int
	// dataSent is set if HEADERS or DATA were sent since the last ping. That clears the strikes, because
	// clients measure their bandwidth with pings.
	dataSent bool

	// pingAt is when the server sent its outstanding ping, or 0 if there is none.
	pingAt instant
}

func (cfg *Config) pingAfter() instant { return instant(cfg.KeepAliveInterval) }

// A ping sent by the server encodes its purpose in one byte.
const (
	pingPlain   = 0 // checks that the client is alive
	pingGoAway  = 1 // follows the first GOAWAY
	pingPayload = 7 // index of that byte
)

// pingFrame acknowledges a ping. It ends the connection of a client that pings too often.
func (c *conn) pingFrame(h frameHeader, payload []byte) error {
	if h.stream != 0 {
		return protocolError("PING with a stream ID")
	}
	if len(payload) != 8 {
		return frameSizeError("PING with an invalid length")
	}
	c.mu.Lock()
	measures := c.mu.keepalive.dataSent && !h.has(http2.FlagPingAck)
	c.mu.Unlock()
	if !measures {
		if err := c.countEmptyFrame(); err != nil {
			return err
		}
	}
	data := [8]byte(payload)
	now := instant(c.lastRead.Load())
	c.mu.Lock()
	defer c.unlockAndNotify()
	if h.has(http2.FlagPingAck) {
		c.mu.keepalive.pingAt = 0
		c.armLocked(now + c.srv.cfg.pingAfter())
		if data[pingPayload] == pingGoAway {
			c.sendFinalGoAwayLocked()
		}
		return nil
	}
	held := c.mu.out.ping.hold(data)
	if !held {
		c.mu.out.bytes = appendPing(c.mu.out.begin(c.srv), http2.FlagPingAck, data)
		c.wakeLocked()
	}
	k := &c.mu.keepalive
	last := k.lastPing
	k.lastPing = now
	if k.dataSent || k.disabled {
		k.dataSent, k.strikes = false, 0
		return nil
	}
	minInterval := c.srv.cfg.KeepAliveMinTime
	if len(c.mu.streams.open) == 0 && !c.srv.cfg.PermitWithoutStream {
		minInterval = idlePing
	}
	if last != 0 && last+instant(minInterval) > now {
		k.strikes++
		if k.strikes > maxPingStrikes {
			return floodError("too_many_pings")
		}
	}
	return nil
}
