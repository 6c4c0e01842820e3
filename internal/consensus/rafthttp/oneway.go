package rafthttp

import (
	"net"
	"net/http"
	"slices"
	"syscall"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
)

// The reader of a stream sends nothing, so the writer cannot tell from the stream whether its
// messages arrive. If the reader's packets are dropped, writes succeed until the socket buffer is
// full, although the writer could reach the peer with POST requests all along. There are two
// defenses, because neither covers every case:
//
//   - A member tells each prober which of the prober's streams it cannot read. This works through
//     proxies and on every system, but etcd does not do it.
//   - The kernel closes a stream whose data is not acknowledged. This works with etcd members, but
//     not through a proxy, which acknowledges the data itself.

// reportUnread adds the streams that this member cannot read to the response to a peer's probe.
func (t *Transport) reportUnread(response http.Header, probe *http.Request) {
	from, err := parseID(probe.Header.Get(headerFrom))
	if err != nil {
		return // etcd's probes are anonymous
	}
	p := t.peer(from)
	if p == nil {
		return
	}
	for _, kind := range []streamKind{msgAppStream, messageStream} {
		if p.cannotRead[kind].Load() {
			response.Add(headerUnread, kind.path())
		}
	}
}

// setUnread makes messages bypass the named streams until the next probe. The streams stay open,
// because the report may already be out of date. A failed probe names no streams: POST requests
// would fail too, so the streams are the better choice.
func (p *peer) setUnread(names []string) {
	for _, kind := range []streamKind{msgAppStream, messageStream} {
		unread := slices.Contains(names, kind.path())
		wasUnread := p.unread[kind].Swap(unread)
		if !unread || wasUnread || p.streams[kind].writing.Load() == nil {
			continue
		}
		p.t.logger.Warn("a peer cannot read its stream from this member; sending single requests instead",
			zap.Stringer("stream-writer-type", kind), zap.Stringer("remote-peer-id", p.id),
			zap.String("remote-peer-name", p.t.cfg.Name(p.id)),
			zap.String("hint", "check that the peer can connect to this member's peer URLs"))
		p.t.cfg.Raft.Unreachable(p.id) // the messages written since the link broke are lost
	}
}

// ReachedBy reports whether a peer can connect to this member, judging by whether it reads a stream.
func (t *Transport) ReachedBy(id base.MemberID) bool {
	p := t.peer(id)
	return p != nil && p.streams[messageStream].writing.Load() != nil && !p.unread[messageStream].Load()
}

// limitRetransmission makes the kernel close a TCP connection when data remains unacknowledged for
// longer than the given limit. It does nothing for other kinds of connections.
func limitRetransmission(conn net.Conn, limit time.Duration) error {
	if _, isTCP := conn.LocalAddr().(*net.TCPAddr); !isTCP {
		return nil
	}
	for {
		switch c := conn.(type) {
		case syscall.Conn:
			raw, err := c.SyscallConn()
			if err != nil {
				return err
			}
			var optionErr error
			err = raw.Control(func(fd uintptr) { optionErr = setRetransmissionLimit(fd, limit) })
			if err != nil {
				return err
			}
			return optionErr
		case interface{ NetConn() net.Conn }:
			conn = c.NetConn()
		default:
			return nil
		}
	}
}
