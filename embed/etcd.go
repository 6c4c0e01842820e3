package embed

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/url"
	"os"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"keelson/internal/app"
	"keelson/internal/base/clock"
	"keelson/internal/base/memlimit"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption/keyring"
)

// ErrMemberRemoved is reported by Etcd.Err and Server.ErrNotify when the member stops because it was removed
// from its cluster.
var ErrMemberRemoved = errors.New("the member has been permanently removed from the cluster")

// Etcd is a running member. All methods may be called from any goroutine.
type Etcd struct {
	Peers   []net.Listener // listeners for other members
	Clients []net.Listener // listeners for clients; Addr reports the actual port if the URL had port 0
	Server  *Server

	cfg     Config
	node    *app.Node
	errs    chan error
	closing chan struct{} // closed by Close
	watcher sync.WaitGroup
	once    sync.Once
	clients struct {
		sync.Mutex
		all []*clientv3.Client
	}
}

// Server reports the state of a running member. It offers a subset of the methods of etcd's EtcdServer.
type Server struct {
	e       *Etcd
	stopped chan struct{}
	err     chan error
}

// StartEtcd starts a member and returns once it has opened its listeners and loaded its data. The member does
// not serve clients until Server.ReadyNotify is closed, which requires a quorum. StartEtcd makes a copy of the
// Config. The caller must call Close.
func StartEtcd(in *Config) (*Etcd, error) {
	e := &Etcd{cfg: *in, errs: make(chan error, 1), closing: make(chan struct{})}
	e.Server = &Server{e: e, stopped: make(chan struct{}), err: make(chan error, 1)}
	if b := e.cfg.ZapLoggerBuilder; b != nil {
		if err := b(&e.cfg); err != nil {
			return nil, err
		}
	}
	cfg, notes, err := e.cfg.parse()
	if err != nil {
		return nil, err
	}
	sys := app.System{
		Stderr:     os.Stderr,
		FS:         vfs.OS{},
		Clock:      clock.Real{},
		Environ:    os.Environ(),
		RunProgram: keyring.RunProgram,
		// The garbage collector belongs to the host program, so the limit only sizes the member's buffers.
		LimitMemory: func(limit int64) int64 { return cmp.Or(limit, memlimit.Default(os.ReadFile)) },
	}
	if e.cfg.InMemory {
		sys.FS = memfs.NewMem()
	}
	if e.node, err = app.Embed(context.Background(), cfg, notes, e.cfg.logger, sys); err != nil {
		return nil, err
	}
	e.Peers, e.Clients = e.node.Listeners()
	e.watcher.Go(e.watch)
	return e, nil
}

// watch waits until the member stops on its own or Close is called, and then releases its resources.
func (e *Etcd) watch() {
	select {
	case <-e.closing:
	case <-e.node.Done():
		err := e.node.Err()
		if err == nil {
			err = ErrMemberRemoved
		}
		e.Server.err <- err
		e.errs <- err
	}
	e.node.Close()
	close(e.Server.stopped)
}

// Start starts a single-member cluster on free ports of 127.0.0.1, and returns once it is ready to serve
// clients. The data is stored in dir, or in memory if dir is empty. Errors are logged to stderr. The caller
// must call Close.
func Start(ctx context.Context, dir string) (*Etcd, error) {
	c := NewConfig()
	c.Dir, c.InMemory = dir, dir == ""
	c.LogLevel = "error" // The startup warnings are about settings that the caller did not choose.
	here := []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	c.ListenClientUrls, c.ListenPeerUrls = here, here
	e, err := StartEtcd(c)
	if err != nil {
		return nil, err
	}
	select {
	case <-e.Server.ReadyNotify():
		return e, nil
	case err = <-e.Err():
	case <-ctx.Done():
		err = ctx.Err()
	}
	e.Close()
	return nil, err
}

// Client returns a new client connected to this member. Closing the member also closes the client.
func (e *Etcd) Client() (*clientv3.Client, error) {
	if len(e.Clients) == 0 {
		return nil, errors.New("the member has no client URL")
	}
	first := e.cfg.ListenClientUrls[0]
	cfg := clientv3.Config{Endpoints: []string{first.Scheme + "://" + e.Clients[0].Addr().String()}, Logger: zap.NewNop()}
	if first.Scheme == "https" || first.Scheme == "unixs" {
		settings, err := e.cfg.ClientTLSInfo.ClientConfig()
		if err != nil {
			return nil, err
		}
		cfg.TLS = settings
	}
	c, err := clientv3.New(cfg)
	if err != nil {
		return nil, err
	}
	e.clients.Lock()
	defer e.clients.Unlock()
	e.clients.all = append(e.clients.all, c)
	return c, nil
}

// Config returns a copy of the configuration that the member was started with.
func (e *Etcd) Config() Config { return e.cfg }

// Err returns a channel that receives an error if the member stops on its own. Close closes the channel.
func (e *Etcd) Err() <-chan error { return e.errs }

// Close stops the member gracefully and returns when it has stopped. It may be called
// more than once.
func (e *Etcd) Close() {
	e.once.Do(func() {
		e.clients.Lock()
		for _, c := range e.clients.all {
			_ = c.Close() // all requests have ended
		}
		e.clients.Unlock()
		close(e.closing)
		e.watcher.Wait()
		close(e.errs)
	})
}

// ReadyNotify returns a channel that is closed when the member is ready to serve clients.
func (s *Server) ReadyNotify() <-chan struct{} { return s.e.node.Ready() }

// StopNotify returns a channel that is closed when the member has stopped.
func (s *Server) StopNotify() <-chan struct{} { return s.stopped }

// ErrNotify returns a channel that receives an error, such as ErrMemberRemoved, if the member stops on its own.
func (s *Server) ErrNotify() <-chan error { return s.err }

// Stop calls Etcd.Close.
func (s *Server) Stop() { s.e.Close() }

// HardStop calls Etcd.Close.
func (s *Server) HardStop() { s.e.Close() }

// MemberID returns the ID of the member in its cluster.
func (s *Server) MemberID() uint64 { return uint64(s.e.node.MemberID()) }
