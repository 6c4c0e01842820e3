package transport

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// These are the gRPC methods that the workloads call.
const (
	kvRange     = "/etcdserverpb.KV/Range"
	kvPut       = "/etcdserverpb.KV/Put"
	kvDelete    = "/etcdserverpb.KV/DeleteRange"
	kvTxn       = "/etcdserverpb.KV/Txn"
	kvCompact   = "/etcdserverpb.KV/Compact"
	leaseGrant  = "/etcdserverpb.Lease/LeaseGrant"
	leaseRevoke = "/etcdserverpb.Lease/LeaseRevoke"
	leaseAsk    = "/etcdserverpb.Lease/LeaseTimeToLive"
	leaseList   = "/etcdserverpb.Lease/LeaseLeases"
	leaseRenew  = "/etcdserverpb.Lease/LeaseKeepAlive"
	watchWatch  = "/etcdserverpb.Watch/Watch"
	authLogin   = "/etcdserverpb.Auth/Authenticate"
	authUsers   = "/etcdserverpb.Auth/UserList"
	authUser    = "/etcdserverpb.Auth/UserGet"
	authRoles   = "/etcdserverpb.Auth/RoleList"
	authRole    = "/etcdserverpb.Auth/RoleGet"
	members     = "/etcdserverpb.Cluster/MemberList"
	upkeep      = "/etcdserverpb.Maintenance/" // the method name is appended
)

// crowd holds the clients that generate a load.
type crowd struct {
	*attacker // raw connections; it also counts the responses
	member    *member
	ctx       context.Context // ends after loadLimit, or at the end of the load
	conn      *grpc.ClientConn
	kv        pb.KVClient
	token     string // sent with every call, unless it is empty; see enableAuth
}

// newCrowd connects to a member that is starting up, and returns once the member serves requests.
func newCrowd(t testing.TB, m *member) (c *crowd, leave func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), loadLimit)
	c = &crowd{attacker: &attacker{server: m.server, cut: map[string]int{}}, member: m, ctx: ctx}
	c.conn = c.dial()
	c.kv = pb.NewKVClient(c.conn)
	for {
		_, err := c.kv.Range(ctx, &pb.RangeRequest{Key: []byte("k")})
		if err == nil {
			break
		}
		if died := m.died(); died != nil || ctx.Err() != nil {
			t.Fatalf("%s does not start: %v, %v", m.engine, err, died)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return c, func() {
		cancel()
		c.attacker.leave()
	}
}

// fork returns clients that send the given token, and that have their own connections and their own count of
// responses. They disconnect when ctx ends.
func (c *crowd) fork(ctx context.Context, token string) *crowd {
	a := &attacker{server: c.server, victim: c.victim, wireToken: token, cut: map[string]int{}}
	context.AfterFunc(ctx, a.leave)
	f := &crowd{attacker: a, member: c.member, ctx: ctx, token: token}
	f.conn = f.dial()
	f.kv = pb.NewKVClient(f.conn)
	return f
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (c *crowd) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if c.token == "" {
		return nil, nil
	}
	return map[string]string{"token": c.token}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (c *crowd) RequireTransportSecurity() bool { return false }

// maxResponseBytes limits the clients' memory use. Clients reject longer responses without reading them.
const maxResponseBytes = 256 << 20

// dial opens another connection.
func (c *crowd) dial() *grpc.ClientConn {
	conn, err := grpc.NewClient(
		"passthrough:///"+c.member.Plain,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithPerRPCCredentials(c),
		quickly,
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes)),
	)
	if err != nil {
		panic(err) // an option is invalid
	}
	context.AfterFunc(c.ctx, func() { conn.Close() })
	return conn
}

// call makes a call, discards the response and counts its status.
func (c *crowd) call(conn *grpc.ClientConn, method string, request proto.Message, options ...grpc.CallOption) {
	body, err := proto.Marshal(request)
	if err == nil {
		err = c.send(conn, method, body, options...)
	}
	c.recordResult(err)
}

func (c *crowd) send(conn *grpc.ClientConn, method string, body []byte, options ...grpc.CallOption) error {
	return conn.Invoke(c.ctx, method, body, nil, append(options, grpc.ForceCodec(discard{}))...)
}

// discard is a codec that sends messages as raw bytes and discards the responses.
type discard struct{}

func (discard) Name() string                  { return "proto" }
func (discard) Marshal(v any) ([]byte, error) { return v.([]byte), nil }
func (discard) Unmarshal([]byte, any) error   { return nil }

// recordResult counts a response by its status.
func (c *crowd) recordResult(err error) {
	code := status.Code(err).String()
	if code == "Unknown" {
		code += " " + strconv.Quote(status.Convert(err).Message()) // Lock and Election use this code for all errors
	}
	if err != nil && strings.Contains(err.Error(), fmt.Sprintf("vs. %d", maxResponseBytes)) {
		code = "OK" // the server succeeded, but the client rejected the response as too large
	}
	c.wasCut(code)
}

// startPost sends JSON and returns the response, whose body the caller must close.
func (c *crowd) startPost(ctx context.Context, path string, body io.Reader) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.member.Plain+path, body)
	if err != nil {
		return nil, err
	}
	if c.token != "" {
		r.Header.Set("Authorization", c.token)
	}
	return http.DefaultClient.Do(r)
}

// post sends JSON and discards the response.
func (c *crowd) post(ctx context.Context, path string, body io.Reader) (code int, err error) {
	resp, err := c.startPost(ctx, path, body)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, err
}

// repeat runs f repeatedly for loadTime, in n clients with one connection each.
func (c *crowd) repeat(n int, f func(conn *grpc.ClientConn)) {
	until := time.Now().Add(loadTime)
	parallel(n, func(int) {
		for conn := c.dial(); c.continues(until); {
			f(conn)
		}
	})
}

// continues reports whether a load that repeats requests until the given time should send another one.
func (c *crowd) continues(until time.Time) bool {
	return time.Now().Before(until) && c.ctx.Err() == nil && c.member.died() == nil
}

// linger keeps everything open for loadTime.
func (c *crowd) linger() { c.sleep(loadTime) }

// sleep waits for the given time, or until the load is ended.
func (c *crowd) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-c.ctx.Done():
	}
}

// text returns n bytes that compress to about a third, like JSON.
func text(n int) []byte {
	const letters = `abcdefghijklmnopqrstuvwxyz0123456789    {}"":,`
	b := make([]byte, n)
	for i := range b {
		b[i] = letters[rand.IntN(len(letters))]
	}
	return b
}

// filled returns a fill function that writes n keys below the prefix, with values of the given size in bytes.
func filled(prefix string, n, size int) func(*crowd) error {
	return func(c *crowd) error { return c.putMany(prefix, n, size, 0) }
}

func (c *crowd) putMany(prefix string, n, size int, lease int64) error {
	value := text(size)
	each := min(100, 1+(1<<20)/(size+1)) // keys per transaction
	errs := make(chan error, 16)
	for client := range cap(errs) {
		go func() {
			for from := client * each; from < n; from += cap(errs) * each {
				var t pb.TxnRequest
				for i := from; i < min(from+each, n); i++ {
					t.Success = append(t.Success, put(fmt.Sprintf("%s%08d", prefix, i), value, lease))
				}
				if _, err := c.kv.Txn(c.ctx, &t); err != nil {
					errs <- err
					return
				}
			}
			errs <- nil
		}()
	}
	var err error
	for range cap(errs) {
		if e := <-errs; e != nil {
			err = e
		}
	}
	return err
}

func put(key string, value []byte, lease int64) *pb.RequestOp {
	return &pb.RequestOp{
		Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease}},
	}
}

func ranged(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func nested(t *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: t}}
}

// everything returns a request for all keys.
func everything() *pb.RangeRequest { return &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}} }

// below returns the range of keys that have the given prefix, which must end with a slash.
func below(prefix string) (from, to []byte) {
	return []byte(prefix), []byte(strings.TrimSuffix(prefix, "/") + "0")
}
