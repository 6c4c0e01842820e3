package rafthttp

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
)

// Config holds a Transport's dependencies and settings.
type Config struct {
	ID        base.MemberID
	ClusterID base.ClusterID
	// FirstRevision is the revision at which the raft log begins: 1 in a new cluster, higher in a
	// restored one, and 0 if unknown. Members with a different value are rejected as if they belonged
	// to another cluster.
	FirstRevision int64
	// Origin is the digest of the state that this member was restored from, or empty. Lineage returns the
	// member's generation, whose ID is 0 while it is unknown; it must not block, and may be nil. Members with
	// another origin or a conflicting lineage are rejected too.
	Origin  string
	Lineage func() base.Lineage
	// Formerly is the ID of the lost cluster from which this cluster was recovered, or 0, and Recovered is the
	// time of the recovery. Members of the lost cluster are notified and call their own Outlived function, which
	// must not block.
	Formerly  base.ClusterID
	Recovered string
	Outlived  func(recovered string) // may be nil

	URLs    []string // this member's advertised peer URLs
	Version string   // the etcd version, as major.minor.patch

	Raft      Raft
	Snapshots Snapshots
	Clock     clock.Clock
	Logger    *zap.Logger
	Metrics   Metrics // may be nil
	// Guard recovers panics in the goroutines that read what other members send. May be nil.
	Guard *lifecycle.Guard
	// Name returns the name of a member for the log. May be nil.
	Name func(base.MemberID) string

	DialTimeout  time.Duration // normally one second plus the election timeout; default 2s
	ReadTimeout  time.Duration // how long a stream or a body may be silent; default 5s
	WriteTimeout time.Duration // how long writing up to 256 KiB may take; default 5s

	// QueueBytes limits the messages that wait for one stream to a peer, and a quarter of it those that wait for the
	// pipeline. Further messages are dropped. The default is 64 MiB.
	QueueBytes int
	// ReadingBytes limits the memory for messages that have not arrived completely, once for streams and once for
	// POST requests. Reading a message takes about twice its size. At the limit the connection fails, except that a
	// message on a stream may exceed the limit on its own, because a follower must be able to read any entry. The
	// default is 1 GiB.
	ReadingBytes int64

	// TLS returns the client configuration for https peers. It may be nil if peers use http. It is called for each
	// request, and must return the same pointer until the configuration changes. ALPN protocols are not offered,
	// because etcd's listener negotiates h2 but does not support it.
	TLS func() *tls.Config
	// TLSLoads returns a number that grows whenever this member loads another certificate or other CAs. The Transport
	// then replaces the connections that it has dialed. It may be nil.
	TLSLoads func() uint64
	// DialContext opens connections. If it is nil, a net.Dialer with keepalives is used.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)
}

// Raft receives messages and delivery reports. Its methods are called concurrently, including from
// within Send. Only Process may block.
type Raft interface {
	// Step hands over a message, which then belongs to Raft. It returns false if the message was
	// dropped because the queue is full.
	Step(m *pb.Message) bool
	// Queue is like Step, but leaves it to the caller to call Process.
	Queue(m *pb.Message) bool
	// Process handles the queued messages on the caller's goroutine. It should take microseconds. If it takes longer,
	// the stream that called it is not read until the next call of Transport.RelieveReaders.
	Process()
	// IsRemoved reports whether id is a removed member.
	IsRemoved(id base.MemberID) bool
	// Unreachable reports that messages to id were lost.
	Unreachable(id base.MemberID)
	// SnapshotSent reports the result of sending a snapshot.
	SnapshotSent(id base.MemberID, ok bool)
	// Removed reports that this member was removed from the cluster, according to a peer. Called at
	// most once.
	Removed()
}

// Snapshots stores snapshots from other members.
type Snapshots interface {
	// Receive reads the body to its end and returns when the snapshot is durable. The caller then steps m
	// into raft. An incomplete body ends with an error other than io.EOF. The context is canceled when the
	// connection closes, when Stop is called, or when the leader of a later term sends a snapshot.
	Receive(ctx context.Context, m *pb.Message, format string, body io.Reader) error
}

// Formats of a snapshot's body.
const (
	// FormatDB is etcd's format, a bbolt file.
	FormatDB = ""
	// FormatRecords is a stream of records, which only Keelson members understand.
	FormatRecords = "keelson-records-1"
)

// Metrics records the etcd_network_* metrics. Methods are called from many goroutines and must
// not block.
type Metrics interface {
	// PeerActive reports that the peer became active or inactive.
	PeerActive(peer base.MemberID, active bool)
	BytesSent(to base.MemberID, n int)
	SendFailed(to base.MemberID)
	BytesReceived(from base.MemberID, n int)
	ReceiveFailed(from base.MemberID)
	// RoundTrip reports the smoothed round-trip time.
	RoundTrip(to base.MemberID, took time.Duration)
	// SnapshotSending adds delta to the number of snapshots being sent.
	SnapshotSending(to base.MemberID, delta int)
	// SnapshotSent reports that sending a snapshot has finished. The duration is valid only if ok is true.
	SnapshotSent(to base.MemberID, took time.Duration, ok bool)
	SnapshotReceiving(from base.MemberID, delta int)
	SnapshotReceived(from base.MemberID, took time.Duration, ok bool)
}

// withDefaults returns c with defaults for the optional fields.
func (c Config) withDefaults() Config {
	if c.DialTimeout == 0 {
		c.DialTimeout = 2 * time.Second
	}
	if c.ReadTimeout == 0 {
		c.ReadTimeout = 5 * time.Second
	}
	if c.WriteTimeout == 0 {
		c.WriteTimeout = 5 * time.Second
	}
	if c.QueueBytes == 0 {
		c.QueueBytes = defaultQueueBytes
	}
	if c.ReadingBytes == 0 {
		c.ReadingBytes = maxReadingBytes
	}
	if c.Metrics == nil {
		c.Metrics = noMetrics{}
	}
	if c.Lineage == nil {
		c.Lineage = func() base.Lineage { return base.Lineage{} }
	}
	if c.Name == nil {
		c.Name = func(base.MemberID) string { return "" }
	}
	if c.TLSLoads == nil {
		c.TLSLoads = func() uint64 { return 0 }
	}
	if c.DialContext == nil {
		c.DialContext = (&net.Dialer{Timeout: c.DialTimeout, KeepAlive: 30 * time.Second}).DialContext
	}
	return c
}

// noMetrics counts nothing.
type noMetrics struct{}

func (noMetrics) PeerActive(base.MemberID, bool)                      {}
func (noMetrics) BytesSent(base.MemberID, int)                        {}
func (noMetrics) SendFailed(base.MemberID)                            {}
func (noMetrics) BytesReceived(base.MemberID, int)                    {}
func (noMetrics) ReceiveFailed(base.MemberID)                         {}
func (noMetrics) RoundTrip(base.MemberID, time.Duration)              {}
func (noMetrics) SnapshotSending(base.MemberID, int)                  {}
func (noMetrics) SnapshotSent(base.MemberID, time.Duration, bool)     {}
func (noMetrics) SnapshotReceiving(base.MemberID, int)                {}
func (noMetrics) SnapshotReceived(base.MemberID, time.Duration, bool) {}
