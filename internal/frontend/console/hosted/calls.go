package hosted

import (
	"context"
	"math"
	"net"
	"net/http"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
	"keelson/internal/state/membership"
)

// maxConns limits how many users have a connection. At the limit an arbitrary connection is closed,
// which fails the calls in flight on it.
const maxConns = 512

// Calls makes gRPC calls to the members on behalf of users. Set its fields before the first use.
type Calls struct {
	MemberID  base.MemberID
	ClusterID base.ClusterID
	Members   func() []membership.Member
	Auth      *auth.Store
	// Serve serves a Conn with the member's gRPC server until the Conn is closed.
	Serve func(net.Conn)
	// Peers sends requests to peer URLs.
	Peers  http.RoundTripper
	Logger *zap.Logger

	mu     sync.Mutex
	closed bool
	conns  map[string]*grpc.ClientConn // by user
}

// Conn is the server's end of an in-memory connection.
type Conn struct {
	net.Conn
	Caller caller.InProcess
}

// RemoteAddr returns "console", which `etcdctl top` shows as the address of the client.
func (c *Conn) RemoteAddr() net.Addr { return address{c} }

// address prints as "console", but compares as distinct for each connection.
type address struct{ of *Conn }

func (address) Network() string { return "pipe" }
func (address) String() string  { return "console" }

func (c *Calls) connOf(user string) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return nil, status.Error(codes.Unavailable, "the member is shutting down")
	case c.conns[user] != nil:
		return c.conns[user], nil
	case c.conns == nil:
		c.conns = map[string]*grpc.ClientConn{}
	}
	c.keepLocked(maxConns - 1)
	conn, err := grpc.NewClient("passthrough:///console",
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			near, far := net.Pipe()
			go c.Serve(&Conn{far, caller.InProcess{User: user}})
			return near, nil
		}),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the connection never leaves the process
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
	)
	if err == nil {
		c.conns[user] = conn
	}
	return conn, err
}

// keepLocked closes connections until at most n remain.
func (c *Calls) keepLocked(n int) {
	for user, conn := range c.conns {
		if len(c.conns) > n {
			_ = conn.Close() // fails only if the connection is already closed
			delete(c.conns, user)
		}
	}
}

// Close cancels all calls and rejects new ones.
func (c *Calls) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.keepLocked(0)
}

// cluster is the console.Cluster of one user.
type cluster struct {
	calls *Calls
	user  string
}

func (c cluster) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	conn, err := c.calls.connOf(c.user)
	if err != nil {
		return err
	}
	return conn.Invoke(ctx, method, request, response, options...)
}

func (c cluster) NewStream(
	ctx context.Context,
	d *grpc.StreamDesc,
	method string,
	options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	conn, err := c.calls.connOf(c.user)
	if err != nil {
		return nil, err
	}
	return conn.NewStream(ctx, d, method, options...)
}

// Members reads the local membership instead of calling MemberList, which learners reject. No
// permission check is needed, because every user may list the members.
func (c cluster) Members(context.Context) (*pb.MemberListResponse, error) {
	list := &pb.MemberListResponse{
		Header: &pb.ResponseHeader{ClusterId: uint64(c.calls.ClusterID), MemberId: uint64(c.calls.MemberID)},
	}
	for _, m := range c.calls.Members() {
		list.Members = append(
			list.Members,
			&pb.Member{ID: uint64(m.ID), Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, IsLearner: m.IsLearner},
		)
	}
	return list, nil
}

// Survey asks only this member, which asks the others over the peer network.
func (c cluster) Survey(ctx context.Context) (*keelsonv1.SurveyResponse, error) {
	return keelsonv1.NewOperationsClient(c).Survey(ctx, &keelsonv1.SurveyRequest{})
}

func (c cluster) Member(m *pb.Member) grpc.ClientConnInterface {
	if base.MemberID(m.ID) == c.calls.MemberID {
		return c
	}
	return relay{c.calls, c.user, m.PeerURLs}
}
