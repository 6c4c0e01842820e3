package compat

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// A step is one operation in a random sequence. It depends only on its two numeric fields and the current
// state, so steps can be removed without changing the other steps.
type step struct {
	seed  uint64
	index int
}

func (s step) random() *rand.Rand { return rand.New(rand.NewPCG(s.seed, uint64(s.index))) }

// difference is a difference between the responses of the two servers.
type difference struct {
	what      string
	reference string
	keelson   string
}

func (d *difference) Error() string {
	return fmt.Sprintf("%s\n  etcd:    %s\n  keelson: %s", d.what, clip(d.reference), clip(d.keelson))
}

// clip shortens a long text.
func clip(text string) string {
	const limit = 3000
	if len(text) <= limit {
		return text
	}
	return fmt.Sprintf("%s ... (%d bytes)", text[:limit], len(text))
}

// side is one of the two servers, together with a connection to it.
type side struct {
	server *server
	conn   *grpc.ClientConn
	token  string // sent with all calls, "" for none
}

// dial connects to the current server.
func (s *side) dial() (err error) {
	as := func(ctx context.Context) context.Context {
		if s.token == "" {
			return ctx
		}
		return metadata.AppendToOutgoingContext(ctx, "token", s.token)
	}
	s.conn, err = dial(
		s.server.clientURL,
		grpc.WithUnaryInterceptor(
			func(
				ctx context.Context, method string, req, reply any,
				cc *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption,
			) error {
				return invoke(as(ctx), method, req, reply, cc, o...)
			},
		),
		grpc.WithStreamInterceptor(
			func(
				ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn,
				method string, open grpc.Streamer, o ...grpc.CallOption,
			) (grpc.ClientStream, error) {
				return open(as(ctx), d, cc, method, o...)
			},
		),
	)
	return err
}

// run is a pair of servers with identical histories. A single goroutine makes all requests. It sends each
// request to both servers at the same time, and waits for both responses before it sends the next request.
type run struct {
	t     testing.TB
	sides [2]*side // the first side is etcd
	dir   string
	set   func(*serverOptions) // if not nil, changes the default options

	current    int64 // revision, from the responses of etcd
	compacted  int64 // highest accepted compaction, -1 before the first
	compacting bool  // a compaction may still run in the background
	// forgotten is the last compaction before a restart. etcd no longer has the hash of that compaction.
	forgotten int64
	// compactedZero means that a compaction at revision 0 was accepted.
	compactedZero bool
	streams       [streamCount]*watchPair
	trace         []string // requests and responses of this sequence
	requests      int
	kinds         *tally // nil while shrink runs
	events        *atomic.Int64
}

// newRun starts a new pair.
func newRun(t testing.TB) *run { return newRunWith(t, nil) }

func newRunWith(t testing.TB, set func(*serverOptions)) *run {
	t.Helper()
	// t.TempDir would keep the files until the end of the test. A long run starts hundreds of
	// pairs, each with two raft logs of 64 MB.
	dir, err := os.MkdirTemp("", "keelson-compat-pair")
	must(t, err)
	r := &run{t: t, dir: dir, set: set, current: 1, compacted: -1}
	var wg sync.WaitGroup
	var errs [2]error
	for i, kind := range []string{"etcd", keelsonKind()} {
		wg.Go(func() {
			s, err := launch(t, kind, r.options(i))
			if err != nil {
				errs[i] = err
				return
			}
			r.sides[i] = &side{server: s}
			errs[i] = r.sides[i].dial()
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			r.close()
			t.Fatal(err)
		}
	}
	return r
}

func (r *run) close() {
	for _, s := range r.sides {
		if s != nil {
			s.conn.Close()
			s.server.kill()
		}
	}
	os.RemoveAll(r.dir)
}

// each calls the given function for both servers concurrently.
func (r *run) each(do func(i int, s *side)) {
	var wg sync.WaitGroup
	for i, s := range r.sides {
		wg.Go(func() { do(i, s) })
	}
	wg.Wait()
}

// raw sends bytes to both servers and returns both responses.
func (r *run) raw(m method, request []byte) [2]response {
	var out [2]response
	r.each(func(i int, s *side) {
		body, err := call(context.Background(), s.conn, m.path, request)
		out[i] = interpret(m, body, err)
	})
	if m.path == rpcStatus.path {
		out = r.settled(out)
	}
	r.requests++
	if h, ok := out[0].message.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		r.current = max(r.current, h.GetHeader().GetRevision())
	}
	return out
}

// settled repeats a status request until both servers report the same storage version. etcd sets the
// version a few seconds after startup and reports 3.5.0 until then, whereas Keelson has it immediately.
// If the versions still differ after a timeout, the caller reports the difference.
func (r *run) settled(out [2]response) [2]response {
	ask := func() bool {
		first, ok := out[0].message.(*pb.StatusResponse)
		second, also := out[1].message.(*pb.StatusResponse)
		if !ok || !also || first.GetStorageVersion() == second.GetStorageVersion() {
			return true
		}
		r.each(func(i int, s *side) {
			body, err := call(context.Background(), s.conn, rpcStatus.path, nil)
			out[i] = interpret(rpcStatus, body, err)
		})
		return false
	}
	_ = waitFor("one storage version", ask)
	return out
}

// ask sends a message to both servers, adds it to the trace, and returns both responses.
func (r *run) ask(m method, request proto.Message) [2]response {
	body, err := proto.MarshalOptions{AllowPartial: true}.Marshal(request)
	if err != nil {
		r.t.Fatalf("marshal %s: %v", m.path, err)
	}
	out := r.raw(m, body)
	r.note(m, messageText(request), out)
	return out
}

// must sends a message and compares the responses.
func (r *run) must(m method, request proto.Message) (response, error) {
	out := r.ask(m, request)
	return out[0], r.equal(m.path, out)
}

// equal returns a difference if the responses are not the same.
func (r *run) equal(what string, out [2]response) error {
	r.kinds.add(what, out[0])
	tolerateTime(out)
	if out[0].same(out[1]) {
		return nil
	}
	d := &difference{what, out[0].text(), out[1].text()}
	if last := r.sides[1].server.lastWords(); last != "" {
		d.keelson += "\n  keelson ended: " + last
	}
	return d
}

// note adds a request to the trace, shortening it if it is very long.
func (r *run) note(m method, request string, out [2]response) {
	r.trace = append(r.trace, fmt.Sprintf("%s {%s}\n      etcd:    %s\n      keelson: %s",
		strings.TrimPrefix(m.path, "/etcdserverpb."), short(request), short(out[0].text()), short(out[1].text())))
}

func (r *run) notef(format string, args ...any) {
	r.trace = append(r.trace, fmt.Sprintf(format, args...))
}

func short(text string) string {
	const limit = 400
	if len(text) <= limit {
		return text
	}
	return fmt.Sprintf("%s ... (%d bytes)", text[:limit], len(text))
}

// compareState compares all current keys, and the hash of the history.
func (r *run) compareState() error {
	if err := r.finishCompaction(); err != nil {
		return err
	}
	if _, err := r.must(rpcRange, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}); err != nil {
		return err
	}
	if _, err := r.must(rpcLeases, &pb.LeaseLeasesRequest{}); err != nil {
		return err
	}
	return r.hash(0)
}
