package jsongateway

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"sync"

	"github.com/gorilla/websocket"
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/bufpool"
	"keelson/internal/base/clock"
	"keelson/internal/server/caller"
)

// Config is the configuration of a Gateway.
type Config struct {
	// Serve serves gRPC connections until the listener is closed, like (*grpc.Server).Serve. Stop
	// that server before Close.
	Serve func(net.Listener) error
	// MaxMessageBytes is the server's limit for a gRPC message.
	MaxMessageBytes int
	Clock           clock.Clock // nil means the system clock
	Logger          *zap.Logger
}

// escapedBytes is the most bytes of JSON that one byte can require: base64 expands it by 4/3, and each
// character may be escaped as the six bytes \u00xx.
const escapedBytes = 8

// Gateway serves HTTP/JSON below /v3/ and /keelson/.
type Gateway struct {
	mux          *runtime.ServeMux
	link         *link
	clients      clients
	budget       *budget
	messageLimit int
	lg           *zap.Logger

	ctx     context.Context // ends with Close
	stop    context.CancelFunc
	serving sync.WaitGroup // the accepting goroutine and WebSockets

	mu struct {
		sync.Mutex
		closing bool // no more goroutines may be added to the serving group
	}
}

// New returns a Gateway. Call Close to stop its goroutines.
func New(c Config) (*Gateway, error) {
	if c.Clock == nil {
		c.Clock = clock.Real{}
	}
	g := &Gateway{link: newLink(), messageLimit: escapedBytes * c.MaxMessageBytes, lg: c.Logger}
	g.mux = runtime.NewServeMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, newMarshaler(g.messageLimit)))
	g.ctx, g.stop = context.WithCancel(context.Background())
	g.clients.dial, g.budget = g.dial, newBudget(c.Clock, g.messageLimit)
	g.clients.clock, g.clients.responseBytes = c.Clock, g.budget.perClient
	g.clients.mu.active, g.clients.mu.byPeer = map[*connection]struct{}{}, map[*peer.Peer]*connection{}
	if err := errors.Join(
		gw.RegisterKVHandlerClient(g.ctx, g.mux, pb.NewKVClient(calls{})),
		gw.RegisterWatchHandlerClient(g.ctx, g.mux, pb.NewWatchClient(calls{})),
		gw.RegisterLeaseHandlerClient(g.ctx, g.mux, pb.NewLeaseClient(calls{})),
		gw.RegisterClusterHandlerClient(g.ctx, g.mux, pb.NewClusterClient(calls{})),
		gw.RegisterMaintenanceHandlerClient(g.ctx, g.mux, pb.NewMaintenanceClient(calls{})),
		gw.RegisterAuthHandlerClient(g.ctx, g.mux, pb.NewAuthClient(calls{})),
		registerRecipes(g.mux, calls{}),
		registerOperations(g.mux, calls{}),
	); err != nil {
		return nil, fmt.Errorf("gateway: registering: %w", err)
	}
	g.serving.Go(func() {
		if err := c.Serve(g.link); err != nil && !errors.Is(err, net.ErrClosed) {
			g.lg.Warn("the gateway cannot reach the gRPC server", zap.Error(err))
		}
	})
	return g, nil
}

// dial opens a connection for one client.
func (g *Gateway) dial() (*grpc.ClientConn, error) {
	const bufferBytes = 4 << 10 // large messages bypass these buffers
	return grpc.NewClient(
		"passthrough:///gateway",
		grpc.WithContextDialer(g.link.dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the connection never leaves the process
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithDisableServiceConfig(),
		grpc.WithStaticStreamWindowSize(caller.AnnouncedFrom), // a stream reads only a little ahead
		grpc.WithStaticConnWindowSize(1<<20),
		experimental.WithBufferPool(bufpool.Pool),
		grpc.WithReadBufferSize(bufferBytes),
		grpc.WithWriteBufferSize(bufferBytes),
	)
}

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	one, err := g.clients.take(r.Context())
	if err != nil {
		g.lg.Debug("a JSON request cannot be served", zap.Error(err))
		http.Error(w, "etcdserver: server stopped", http.StatusServiceUnavailable)
		return
	}
	defer g.clients.give(one)
	b := &body{
		ReadCloser: r.Body, ctx: r.Context(), length: r.ContentLength,
		from: one, budget: g.budget, disconnect: disconnectHTTP(w),
	}
	defer b.end()
	if websocket.IsWebSocketUpgrade(r) {
		g.serveSocket(w, r, b)
		return
	}
	r = r.WithContext(context.WithValue(r.Context(), bodyKey{}, b))
	r.Body = b
	g.mux.ServeHTTP(&writer{w, b}, r)
}

// begin registers a WebSocket, whose handler must then call serving.Done. It returns false after Close.
func (g *Gateway) begin() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.mu.closing {
		g.serving.Add(1)
	}
	return !g.mu.closing
}

// Close cancels all WebSockets and calls, and waits for the Gateway's goroutines. Stop the gRPC server
// first. Later requests fail. Close may be called more than once.
func (g *Gateway) Close() (err error) {
	g.mu.Lock()
	first := !g.mu.closing
	g.mu.closing = true
	g.mu.Unlock()
	if first {
		g.stop()
		err = errors.Join(g.clients.close(), g.link.Close())
	}
	g.serving.Wait()
	return err
}
