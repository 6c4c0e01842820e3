package observability

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"keelson/internal/base/clock"
)

// codeCount is the number of gRPC codes.
const codeCount = int(codes.Unauthenticated) + 1

// GRPC counts RPCs for the grpc_server_* metrics. All series of the core services exist from startup,
// because dashboards subtract one series from another. The series of other services appear on the first call.
// Methods may be called from any goroutine.
type GRPC struct {
	started, handled, received, sent *prometheus.CounterVec
	seconds                          *prometheus.HistogramVec // nil unless MetricsOptions.Extensive is set
	clock                            clock.Clock

	sentBytes, receivedBytes prometheus.Counter
	clientRequests           *prometheus.CounterVec
	latestClients            [2]atomic.Pointer[clientSeries] // for unary calls and for streams
	streamFailures           *prometheus.CounterVec
	watch                    *WatchMetrics

	versions boundedLabel // limits the version label of clientRequests

	core map[method]*MethodSeries // never changed after construction
}

type method struct{ service, name string }

// MethodSeries counts the calls of one method. Each count costs a single atomic addition.
type MethodSeries struct {
	grpc *GRPC
	method
	typ string
	// The once field guards the creation of the series below.
	once                    sync.Once
	started, received, sent prometheus.Counter
	handled                 [codeCount]prometheus.Counter
	seconds                 prometheus.Observer // nil unless MetricsOptions.Extensive is set
}

func newGRPC(f families, n *NetworkMetrics, srv *ServerMetrics, w *WatchMetrics, c clock.Clock, extensive bool) *GRPC {
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	g := &GRPC{
		sentBytes: n.ClientSentBytes, receivedBytes: n.ClientReceivedBytes,
		clientRequests: srv.ClientRequests, streamFailures: n.StreamFailures,
		started:  f.counters("grpc_server_started_total", "RPCs started.", labels...),
		handled:  f.counters("grpc_server_handled_total", "RPCs ended, whatever the result.", append(labels, "grpc_code")...),
		received: f.counters("grpc_server_msg_received_total", "Messages received.", labels...),
		sent:     f.counters("grpc_server_msg_sent_total", "Messages sent.", labels...),
		core:     map[method]*MethodSeries{},
		clock:    c,
		watch:    w,
	}
	if extensive {
		g.seconds = f.histograms(
			"grpc_server_handling_seconds",
			"Time from start to end of RPCs.",
			prometheus.DefBuckets,
			labels...)
	}
	for _, d := range []grpc.ServiceDesc{
		pb.KV_ServiceDesc, pb.Watch_ServiceDesc, pb.Lease_ServiceDesc, pb.Cluster_ServiceDesc,
		pb.Auth_ServiceDesc, pb.Maintenance_ServiceDesc, healthpb.Health_ServiceDesc,
	} {
		for _, m := range d.Methods {
			g.addCore(d.ServiceName, m.MethodName, "unary")
		}
		for _, s := range d.Streams {
			g.addCore(d.ServiceName, s.StreamName, StreamType(s.ClientStreams, s.ServerStreams))
		}
	}
	return g
}

// StreamType returns the grpc_type label of a method.
func StreamType(client, server bool) string {
	switch {
	case client && server:
		return "bidi_stream"
	case client:
		return "client_stream"
	case server:
		return "server_stream"
	}
	return "unary"
}

func (g *GRPC) addCore(service, name, typ string) {
	s := &MethodSeries{grpc: g, method: method{service, name}, typ: typ}
	s.once.Do(s.create)
	g.core[s.method] = s
}

// Method returns the counters of a method. typ is its grpc_type label. Call it once for each
// registered method.
func (g *GRPC) Method(service, name, typ string) *MethodSeries {
	if s, ok := g.core[method{service, name}]; ok {
		return s
	}
	return &MethodSeries{grpc: g, method: method{service, name}, typ: typ}
}

// create creates the method's series with value 0.
func (s *MethodSeries) create() {
	g := s.grpc
	s.started = g.started.WithLabelValues(s.typ, s.service, s.name)
	s.received = g.received.WithLabelValues(s.typ, s.service, s.name)
	s.sent = g.sent.WithLabelValues(s.typ, s.service, s.name)
	for c := range s.handled {
		s.handled[c] = g.handled.WithLabelValues(s.typ, s.service, s.name, codes.Code(c).String())
	}
	if g.seconds != nil {
		s.seconds = g.seconds.WithLabelValues(s.typ, s.service, s.name)
	}
}

// Started counts an RPC whose headers have arrived. Pass the result to Handled. The result is the zero time
// unless durations are being measured.
func (s *MethodSeries) Started() time.Time {
	s.once.Do(s.create)
	s.started.Inc()
	if s.seconds == nil {
		return time.Time{}
	}
	return s.grpc.clock.Now()
}

// Received counts a message from the client. Started must be called before Received, Sent or Handled.
func (s *MethodSeries) Received() { s.received.Inc() }

// Sent counts a message to the client.
func (s *MethodSeries) Sent() { s.sent.Inc() }

// Handled counts the end of an RPC.
func (s *MethodSeries) Handled(code codes.Code, started time.Time) {
	if int(code) >= codeCount {
		code = codes.Unknown
	}
	s.handled[code].Inc()
	if s.seconds != nil {
		s.seconds.Observe(s.grpc.clock.Now().Sub(started).Seconds())
	}
}

// OpenReads returns the number of calls that are reading the store. It takes locks and allocates, so
// call it only during a scrape.
func (g *GRPC) OpenReads() int {
	open := 0.0
	for _, m := range []method{
		{pb.KV_ServiceDesc.ServiceName, "Range"}, {pb.KV_ServiceDesc.ServiceName, "RangeStream"},
		{pb.Maintenance_ServiceDesc.ServiceName, "Snapshot"},
		{pb.Maintenance_ServiceDesc.ServiceName, "Hash"}, {pb.Maintenance_ServiceDesc.ServiceName, "HashKV"},
	} {
		s := g.core[m]
		// Read the finished calls first, so that the difference is never negative.
		ended := 0.0
		for _, c := range s.handled {
			ended += valueOf(c)
		}
		open += valueOf(s.started) - ended
	}
	return int(open)
}

func valueOf(c prometheus.Counter) float64 {
	var m dto.Metric
	if err := c.Write(&m); err != nil {
		return 0 // cannot fail
	}
	return m.GetCounter().GetValue()
}

// BytesSent counts an encoded message of n bytes sent to a client.
func (g *GRPC) BytesSent(n int) { g.sentBytes.Add(float64(n)) }

// BytesReceived counts an encoded message of n bytes received from a client.
func (g *GRPC) BytesReceived(n int) { g.receivedBytes.Add(float64(n)) }

// ClientRequest counts a request by the client's API version. An empty version is counted as "unknown". All
// kinds except "unary" count as streams.
func (g *GRPC) ClientRequest(kind, version string) {
	if version == "" {
		version = "unknown"
	}
	latest := &g.latestClients[0]
	if kind != "unary" {
		kind, latest = "stream", &g.latestClients[1]
	}
	c := latest.Load()
	if c == nil || c.version != version {
		version = g.versions.value(version, versionBytes)
		c = &clientSeries{version, g.clientRequests.WithLabelValues(kind, version)}
		latest.Store(c)
	}
	c.requests.Inc()
}

// versionBytes is the length of the longest client version that gets a series of its own.
const versionBytes = 32

// clientSeries is the counter for one client version. The most recently used series is cached, because most
// clients have the same version and a lookup costs more than counting.
type clientSeries struct {
	version  string
	requests prometheus.Counter
}

// StreamFailed counts a failed stream. The direction is "send" or "receive", and the api argument says whether
// it was a watch or lease-keepalive stream.
func (g *GRPC) StreamFailed(direction, api string) {
	g.streamFailures.WithLabelValues(direction, api).Inc()
}

// WatchSending returns the current time. Call it before sending a watch response, and pass the result to WatchSent.
func (g *GRPC) WatchSending() time.Time { return g.clock.Now() }

// WatchSent records that a watch response was sent. The response either carries events, is a control message
// about a watcher, or is a progress notification.
func (g *GRPC) WatchSent(started time.Time, events int, control bool) {
	took := g.clock.Now().Sub(started).Seconds()
	switch {
	case events > 0:
		g.watch.Events.Add(float64(events))
		g.watch.SendStream.Observe(took)
		g.watch.SendStreamPerEvent.Observe(took / float64(events))
	case control:
		g.watch.SendControl.Observe(took)
	default:
		g.watch.SendProgress.Observe(took)
	}
}
