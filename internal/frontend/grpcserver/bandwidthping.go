package grpcserver

import "golang.org/x/net/http2"

// A grpc-go client, and so etcd's, estimates the bandwidth of its connection in order to size its flow-control windows.
// Whenever it receives data and has no such ping outstanding, it sends a ping, and counts the bytes that arrive until
// the acknowledgment. With one small response or event at a time, the server would thus wake up, read and write a
// second time for each of them, although a count that small never changes a window.
//
// The server therefore holds back the acknowledgment until it has sent enough for the count to matter, and then
// includes it in a write that takes place anyway. The client has no timeout for these pings. All other pings,
// including keepalives, are acknowledged at once.

// bandwidthPingData is the payload by which grpc-go recognizes these pings (internal/transport/bdp_estimator.go).
var bandwidthPingData = [8]byte{2, 4, 16, 16, 9, 14, 7, 7}

// bandwidthPingBytes is how much is sent between two acknowledgments. The client enlarges its windows only after a
// count of two thirds of their size, and they start at 64 KiB.
const bandwidthPingBytes = 16 << 10

// bandwidthPing is the state of these pings on one connection.
type bandwidthPing struct {
	held bool // a ping awaits its acknowledgment
	sent int  // bytes written since the last acknowledgment
}

// hold reports whether the acknowledgment of a ping is to wait for more output.
func (p *bandwidthPing) hold(data [8]byte) bool {
	if data != bandwidthPingData || p.held { // grpc-go never has two outstanding
		return false
	}
	if p.sent >= bandwidthPingBytes {
		p.sent = 0
		return false
	}
	p.held = true
	return true
}

// countWrite is called before the output is taken for a write. It adds a held acknowledgment if that is due.
func (o *output) countWrite(s *Server) {
	n := len(o.bytes)
	for _, chunk := range o.chunks.pending {
		n += len(chunk.frames)
	}
	p := &o.ping
	p.sent = min(p.sent+n, bandwidthPingBytes)
	if p.held && p.sent == bandwidthPingBytes {
		o.bytes = appendPing(o.begin(s), http2.FlagPingAck, bandwidthPingData)
		p.held, p.sent = false, n // the next ping may be about this write
	}
}
