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
	"keelson/internal/base/memory"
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
	// KeepAliveTimeout is how long the client may take to acknowledge a ping or, while SourcesPinFiles
	// returns true, to read what one write sends. The default is 20 seconds.
	KeepAliveTimeout time.Duration
	// SourcesPinFiles reports whether unread responses keep files on disk that are no longer needed. While it
	// returns true, clients that have stopped reading are cut off. It is called with a connection's lock held and
	// must not block. It may be nil.
	SourcesPinFiles func() bool

	// Memory is charged for what connections hold. If it is nil, their memory is not limited.
	Memory *memory.Budget
	// Identify returns the identity to charge a connection to. It is called for each new call until it returns true,
	// and must not block. If it is nil, connections stay charged to their addresses.
	Identify func(Requester) (name string, ok bool)

	// HTTP serves requests that are not gRPC. If it is nil, they get status 415, as with grpc-go.
	HTTP http.Handler
	// OnlyHTTP passes gRPC requests to HTTP as well.
	OnlyHTTP bool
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
	if c.Limits.ConnWindowBytes == 0 {
		// A client may send a whole window before it learns that it is throttled.
		c.Limits.ConnWindowBytes = int(min(max(c.Memory.Total()/256, 128<<10), 1<<20))
	}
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

// sourcesPinFiles calls SourcesPinFiles, if it is set.
func (c *Config) sourcesPinFiles() bool { return c.SourcesPinFiles != nil && c.SourcesPinFiles() }

type discard struct{}

func (discard) ConnOpened() {}

func (discard) ConnClosed() {}

func (discard) BytesRead(int) {}

func (discard) BytesWritten(int) {}
