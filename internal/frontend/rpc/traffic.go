package rpc

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"time"

	"keelson/internal/base/safetext"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/telemetry/traffic"
)

// account returns the counters of a client's connection, or nil if nothing is counted. It may be called
// only where the call's metadata can be read.
func (g *gate) account(a grpcserver.Account, c caller.Client) *traffic.Conn {
	conn, _ := a.(*traffic.Conn)
	if conn.IsKnown() {
		return conn
	}
	agent, _ := c.Metadata("user-agent")
	conn.Identify(traffic.ClientName(g.user(c), c.Peer()), safetext.Key([]byte(agent)))
	return conn
}

// accountOf is like account, for a method that is not hot. It also counts the call, except for a RangeStream,
// which is counted when it ends.
func (g *gate) accountOf(ctx context.Context, method string) *traffic.Conn {
	conn := g.account(grpcserver.AccountOf(ctx), caller.FromContext(ctx))
	if method != "RangeStream" {
		conn.Count(traffic.Request{Kind: traffic.Other, CPU: traffic.Overhead})
	}
	return conn
}

// kindOf returns the kind of a hot method.
func kindOf(name string) traffic.Kind {
	switch name {
	case "Put":
		return traffic.Put
	case "Txn":
		return traffic.Txn
	case "DeleteRange":
		return traffic.Delete
	case "Range":
		return traffic.Get
	}
	return traffic.Lease
}

// Protobuf field numbers in RangeRequest and RangeResponse.
const (
	limitField     = 3
	countOnlyField = 9
	countField     = 4
)

// count records a finished call whose response has the given number of bytes. The found argument is the count
// field of a list response, took is the time since the call arrived, and l is the replyBatch passed to respond.
func (x *call) count(l *replyBatch, bytes int, found int64, took time.Duration) {
	if x.account == nil {
		return
	}
	raw := x.raw()
	r := traffic.Request{Kind: x.kind, Read: bytes, CPU: took + traffic.Overhead}
	if l != nil || x.kept != nil { // the elapsed time includes waiting, so estimate the CPU time instead
		r.CPU = traffic.Cost(x.kind, len(raw)+bytes)
	}
	if x.kind != traffic.Get && x.kind != traffic.List {
		r.Written = len(raw)
	}
	if x.kind == traffic.List && wire.Number(raw, limitField) == 0 && wire.Number(raw, countOnlyField) == 0 {
		r.Unpaged = found
	}
	if weight := x.account.Count(r); weight > 0 && x.kind != traffic.Lease {
		x.account.Sample(r, wire.FirstKey(raw, x.kind == traffic.Txn), weight)
	}
}

// found returns the count field of msg if msg is the response to a list request, and 0 otherwise.
func (x *call) found(msg []byte) int64 {
	if x.kind != traffic.List || x.account == nil {
		return 0
	}
	return int64(wire.Number(msg, countField))
}

// countStream records a RangeStream that has sent the given number of bytes.
func countStream(account *traffic.Conn, key []byte, bytes int) {
	r := traffic.Request{Kind: traffic.List, Read: bytes, CPU: traffic.Cost(traffic.List, bytes)}
	if weight := account.Count(r); weight > 0 {
		account.Sample(r, key, weight)
	}
}

// Agreed implements caller.Timed.
func (x *call) Agreed(at time.Time) { x.agreed = at }

// keepSlow records the call for Operations.Slow if it was slow. The took argument is the call's total duration,
// and sending is the part of that duration spent sending a large response.
func (x *call) keepSlow(measured func(req any) callStats, took, sending time.Duration) {
	if x.account == nil || took <= x.hot.slow.Limit {
		return
	}
	x.hot.gate.guard.Run("slow requests", func() { x.recordSlow(measured, took, sending) })
}

func (x *call) recordSlow(measured func(req any) callStats, took, sending time.Duration) {
	req := x.request()
	st := measured(req)
	s := traffic.SlowCall{
		Request:       x.outline(),
		RequestBytes:  len(x.raw()),
		ResponseBytes: max(st.responseSize, 0),
		Keys:          max(st.requestCount, st.responseCount, 0),
		Writes:        true,
		Arrived:       x.arrived,
		Agreed:        cmp.Or(x.agreed, x.arrived),
		Responded:     x.arrived.Add(took - sending),
		Sent:          x.arrived.Add(took),
	}
	switch r := req.(type) {
	case *wire.TxnRequest:
		s.Writes = !state.IsReadOnly(r)
	case *wire.RangeRequest:
		s.Writes = false
		if r.Limit > 0 {
			s.Keys = min(s.Keys, r.Limit)
		}
	}
	x.account.Slow(s)
}

// outline describes the request without values.
func (x *call) outline() string {
	if x.kind == traffic.Lease {
		return path.Base(x.method.name)
	}
	raw, text := x.raw(), x.kind.String()
	if !x.hot.slow.HideKeys {
		text += " " + safetext.Key(wire.FirstKey(raw, x.kind == traffic.Txn))
	}
	if x.kind != traffic.List {
		return text
	}
	if wire.Number(raw, countOnlyField) != 0 {
		return text + " (count only)"
	}
	if limit := wire.Number(raw, limitField); limit > 0 {
		return fmt.Sprintf("%s (limit %d)", text, limit)
	}
	return text + " (no limit)"
}
