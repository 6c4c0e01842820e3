package console

import (
	"context"
	"crypto/tls"
	"maps"
	"math"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
)

// Remote is a Cluster that reaches the members at their client URLs, with a client's credentials. It
// reads keys from a single member so that revisions never go backward. When that member fails, Members
// switches to another.
type Remote struct {
	client  *clientv3.Client
	cluster uint64
	// given maps member IDs to the endpoints that the client was configured with. These may be tunnels,
	// so they take precedence over advertised URLs.
	given map[uint64]string

	scraper *scraper // nil unless ScrapeEtcd was called

	mu      sync.Mutex
	current string
	others  []string // the endpoints of all members
	conns   map[string]*grpc.ClientConn
}

// NewRemote discovers the members behind a client's endpoints. It fails if no member responds before ctx is
// done. The Remote changes the client's endpoints, and must be closed before the client.
func NewRemote(ctx context.Context, client *clientv3.Client) (*Remote, error) {
	list, err := client.MemberList(ctx, clientv3.WithSerializable())
	if err != nil {
		return nil, err
	}
	endpoints := client.Endpoints()
	r := &Remote{
		client:  client,
		cluster: list.Header.ClusterId,
		current: endpoints[0],
		given:   map[uint64]string{},
		conns:   map[string]*grpc.ClientConn{},
	}
	for _, endpoint := range slices.Backward(endpoints) {
		if a, err := r.list(ctx, endpoint); err == nil {
			r.given[a.Header.MemberId], r.current = endpoint, endpoint
		}
	}
	r.use(r.current, list.Members)
	return r, nil
}

// Close closes the connections to the members.
func (r *Remote) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, conn := range r.conns {
		_ = conn.Close() // fails only if the connection is already closed
	}
}

// ScrapeEtcd makes the Remote record the time series of etcd members, from the /metrics at their client endpoints.
// tlsConfig is the client's, and may be nil. ScrapeEtcd must be called before the Remote is used. The returned
// function ends the recording.
func (r *Remote) ScrapeEtcd(tlsConfig *tls.Config, c clock.Clock) (stop func()) {
	r.scraper = &scraper{tls: tlsConfig, clock: c, members: map[string]*scraped{}}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { r.scraper.run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// scrapedSeries responds in place of a member that does not implement a method, if the method is Series and the
// cluster records the member's series. Otherwise it returns the member's error, unimplemented.
func scrapedSeries(c Cluster, m *pb.Member, request, response any, unimplemented error) error {
	r, isRemote := c.(*Remote)
	q, isSeries := request.(*keelsonv1.SeriesRequest)
	if !isRemote || !isSeries || r.scraper == nil {
		return unimplemented
	}
	return r.scraper.series(r.endpointOf(m), q, response.(*keelsonv1.SeriesResponse))
}

// Size returns the number of members when they were last listed.
func (r *Remote) Size() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.others)
}

// Members implements Cluster.
func (r *Remote) Members(ctx context.Context) (list *pb.MemberListResponse, err error) {
	r.mu.Lock()
	endpoints := append([]string{r.current}, r.others...)
	r.mu.Unlock()
	for i, endpoint := range endpoints {
		if i > 0 && endpoint == endpoints[0] {
			continue
		}
		if list, err = r.list(ctx, endpoint); err == nil {
			r.use(endpoint, list.Members)
			break
		}
	}
	return list, err
}

func (r *Remote) list(ctx context.Context, endpoint string) (*pb.MemberListResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*memberTimeout)
	defer cancel()
	list, err := pb.NewClusterClient(endpointConn{r, endpoint}).MemberList(ctx, &pb.MemberListRequest{})
	if err == nil && list.Header.GetClusterId() != r.cluster {
		return nil, status.Errorf(codes.Unavailable, "a different cluster is listening at %s", endpoint)
	}
	return list, err
}

// use makes an endpoint the current one, and closes the connections to removed members.
func (r *Remote) use(endpoint string, members []*pb.Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != endpoint {
		r.client.SetEndpoints(endpoint) // the client gets new auth tokens from this endpoint
	}
	r.current, r.others = endpoint, nil
	for _, m := range members {
		r.others = append(r.others, r.endpointOf(m))
	}
	if r.scraper != nil {
		r.scraper.keepOnly(r.others)
	}
	maps.DeleteFunc(r.conns, func(endpoint string, conn *grpc.ClientConn) bool {
		return endpoint != r.current && !slices.Contains(r.others, endpoint) && conn.Close() == nil
	})
}

func (r *Remote) endpointOf(m *pb.Member) string {
	if r.given[m.ID] != "" || len(m.ClientURLs) == 0 {
		return r.given[m.ID]
	}
	return m.ClientURLs[0]
}

// Member implements Cluster. Unless the member is behind one of the client's endpoints, its calls are relayed by the
// current member, because the advertised URL may be unreachable from here.
func (r *Remote) Member(m *pb.Member) grpc.ClientConnInterface {
	direct := endpointConn{r, r.endpointOf(m)}
	if r.given[m.ID] != "" {
		return direct
	}
	return memberConn{direct, Through(r.currentConn(), m.ID)}
}

func (r *Remote) currentConn() endpointConn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return endpointConn{r, r.current}
}

// Invoke implements grpc.ClientConnInterface.
func (r *Remote) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	return r.currentConn().Invoke(ctx, method, request, response, options...)
}

// NewStream implements grpc.ClientConnInterface.
func (r *Remote) NewStream(
	ctx context.Context,
	d *grpc.StreamDesc,
	method string,
	options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return r.currentConn().NewStream(ctx, d, method, options...)
}

// endpointConn is a connection to one endpoint. It is opened by the first call.
type endpointConn struct {
	r        *Remote
	endpoint string
}

func (c endpointConn) open() (*grpc.ClientConn, error) {
	if c.endpoint == "" {
		return nil, status.Error(codes.Unavailable, "the member has not started")
	}
	c.r.mu.Lock()
	defer c.r.mu.Unlock()
	if conn := c.r.conns[c.endpoint]; conn != nil {
		return conn, nil
	}
	conn, err := c.r.client.Dial(c.endpoint)
	if err == nil {
		c.r.conns[c.endpoint] = conn
	}
	return conn, err
}

func (c endpointConn) Invoke(
	ctx context.Context,
	method string,
	request, response any,
	options ...grpc.CallOption,
) error {
	conn, err := c.open()
	if err != nil {
		return err
	}
	options = append(options, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	err = conn.Invoke(ctx, method, request, response, options...)
	if status.Code(err) == codes.Unavailable {
		// Otherwise a member that has come back would appear down for up to two more minutes.
		conn.ResetConnectBackoff()
	}
	return err
}

func (c endpointConn) NewStream(
	ctx context.Context,
	d *grpc.StreamDesc,
	method string,
	options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	conn, err := c.open()
	if err != nil {
		return nil, err
	}
	return conn.NewStream(ctx, d, method, append(options, grpc.MaxCallRecvMsgSize(math.MaxInt32))...)
}
