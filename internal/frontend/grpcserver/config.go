package grpcserver

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"

	"keelson/internal/base/clock"
)

// Config is the configuration of a Server. Clock and Logger are required.
type Config struct {
	Clock  clock.Clock
	Logger *zap.Logger

	// MaxRecvBytes limits the size of a client's message, both before and after decompression. The
	// default is 4 MiB, as in grpc-go.
	MaxRecvBytes int
	// MaxConcurrentStreams limits the open streams per connection. If it is 0, only Limits.MaxStreams applies.
	MaxConcurrentStreams uint32

	// KeepAliveMinTime is the minimum interval between a client's pings. A client that pings more often
	// is disconnected. The default is 5 minutes.
	KeepAliveMinTime time.Duration
	// PermitWithoutStream lets clients ping at that interval even if they have no open stream.
	PermitWithoutStream bool
	// KeepAliveInterval is how long a connection may be silent before the server pings. The default is
	// 2 hours.
	KeepAliveInterval time.Duration
	// KeepAliveTimeout is how long the client may take to acknowledge a ping or, under pressure, to
	// read what one write sends. The default is 20 seconds.
	KeepAliveTimeout time.Duration
	// UnderPressure reports whether unread responses hold resources that are needed elsewhere. Clients
	// that have stopped reading are cut off only while it returns true or Limits.TotalQueuedBytes is
	// reached. It is called with a connection's lock held and must not block. It may be nil.
	UnderPressure func() bool

	// HTTP serves requests that are not gRPC. If it is nil, they get status 415, as with grpc-go.
	HTTP http.Handler
	// Codec encodes the messages of registered methods. The default is gRPC's "proto" codec.
	Codec encoding.CodecV2
	// Observer may be nil.
	Observer Observer
	// ConnInfo returns the authentication info of a connection, such as credentials.TLSInfo.
	// Handlers find it in their context's peer. ConnInfo may be nil.
	ConnInfo func(net.Conn) credentials.AuthInfo

	// Account creates the account for a new connection, which Call.Account and Stream.Account return. The
	// account is closed when the connection ends. Account may be nil.
	Account func() Account

	Limits Limits
}

// Account is the caller's per-connection record of traffic. This package only stores and closes it.
type Account interface{ Close() }

type accountKey struct{}

// WithAccount returns a context for which AccountOf returns a. It is for calls that do not come from this package.
func WithAccount(ctx context.Context, a Account) context.Context {
	return context.WithValue(ctx, accountKey{}, a)
}

// AccountOf returns the connection's account, given the context of a registered method, or nil if it has none.
func AccountOf(ctx context.Context) Account {
	a, _ := ctx.Value(accountKey{}).(Account)
	return a
}

// Observer receives events for metrics. Its methods are called from many goroutines and must not block.
type Observer interface {
	ConnOpened()
	ConnClosed()
	// BytesRead and BytesWritten are called with the size of each socket read or write.
	BytesRead(n int)
	BytesWritten(n int)
}

// withDefaults returns a copy of c in which zero fields are set to their defaults.
func (c Config) withDefaults() Config {
	const defaultMessageBytes = 4 << 20 // grpc-go's default
	c.Limits = c.Limits.withDefaults()
	if n := c.MaxConcurrentStreams; n > 0 && int64(n) < int64(c.Limits.MaxStreams) {
		c.Limits.MaxStreams = int(n)
	}
	c.MaxRecvBytes = cmp.Or(c.MaxRecvBytes, defaultMessageBytes)
	c.KeepAliveMinTime = cmp.Or(c.KeepAliveMinTime, defaultMinPing)
	c.KeepAliveInterval = cmp.Or(c.KeepAliveInterval, defaultPingInterval)
	c.KeepAliveTimeout = cmp.Or(c.KeepAliveTimeout, defaultPingTimeout)
	if c.Codec == nil {
		c.Codec = encoding.GetCodecV2(proto.Name)
	}
	if c.Observer == nil {
		c.Observer = discard{}
	}
	return c
}

type discard struct{}

func (discard) ConnOpened() {}

func (discard) ConnClosed() {}

func (discard) BytesRead(int) {}

func (discard) BytesWritten(int) {}
