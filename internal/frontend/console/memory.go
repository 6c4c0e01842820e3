package console

import (
	"cmp"
	"context"
	"net/http"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/memory"
	"keelson/internal/frontend/kubetypes"
	"keelson/internal/telemetry/traffic"
)

// These are estimates of the memory that a request needs.
const (
	// smallRequestBytes is low enough that the pages which show who holds memory work under pressure.
	smallRequestBytes = 32 << 10
	// largeRequestBytes covers a member's response with a page of keys or with one value, and its decoded form.
	largeRequestBytes = 4 << 20
	// bodyFactor covers a body, its parsed form, and the request to the member.
	bodyFactor = 3
	// valueFactor covers the copies of a value that decoding and escaping it make.
	valueFactor = 16
)

// large marks a route whose responses from the members grow with the stored data.
func (rt route) large() route {
	rt.bytes = largeRequestBytes
	return rt
}

var errNoMemory = &apiError{
	http.StatusServiceUnavailable, "unavailable", "The member is short of memory. Close some of the console's tabs.",
}

// identify charges the connection to the user of the request's session, if it has one.
func (x *call) identify() {
	account := memory.FromContext(x.r.Context())
	from, ok := peer.FromContext(x.r.Context())
	if ok && x.session != nil && account.NeedsIdentity() {
		account.Identify(traffic.ClientName(x.User, from))
	}
}

// reserve takes the memory for a request whose body has at most maxBody bytes.
func (x *call) reserve(ctx context.Context, rt route, maxBody int64) error {
	body := min(x.r.ContentLength, maxBody)
	if body < 0 {
		body = maxBody
	}
	bytes := rt.bytes + bodyFactor*int(body)
	if rt.kind != streams {
		return x.grow(ctx, bytes)
	}
	// A stream does not wait, because it could then overdraw the budget for as long as its page is open.
	if !x.memory.TryGrow(bytes) {
		return errNoMemory
	}
	return nil
}

// grow waits until the request has n more bytes.
func (x *call) grow(ctx context.Context, n int) error {
	if x.memory.Grow(ctx, n) != nil {
		return errNoMemory
	}
	return nil
}

// maxValues returns how many values a Kubernetes object may have to be decoded.
func (c *Console) maxValues() int {
	return min(cmp.Or(c.cfg.DecodeBytes/kubetypes.BytesPerValue, kubetypes.MaxValues), kubetypes.MaxValues)
}

// decodeBytes returns the most memory that decoding and showing a key's value may take.
func (c *Console) decodeBytes(kv *mvccpb.KeyValue) int {
	values := min(len(kv.Value)/2, c.maxValues()) // a value is encoded in at least two bytes
	return valueFactor*len(kv.Value) + values*kubetypes.BytesPerValue
}
