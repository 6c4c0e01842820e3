package grpcserver

import "time"

// Limits bounds the memory and work that one connection may use. Fields whose names start with Total apply to
// all connections of a Server together. Zero fields get default values.
type Limits struct {
	// HandshakeTimeout is how long the client's preface and first SETTINGS may take.
	HandshakeTimeout time.Duration
	// MaxHeaderBytes limits the header list of a request. The encoded header block may be twice as large.
	MaxHeaderBytes int
	// StreamWindowBytes and ConnWindowBytes are the flow-control windows for what clients send.
	StreamWindowBytes int
	ConnWindowBytes   int
	// MaxPartialBytes limits a connection's messages that are incomplete or waiting for their handler.
	// Once long messages use a quarter of it, they take turns (recvwindow.go). Calls fail with
	// RESOURCE_EXHAUSTED if the connection holds this much in addition to the windows of its streams.
	MaxPartialBytes int
	// MaxOpenHeaderBytes limits the header lists of a connection's open streams. The size of a list
	// is defined in RFC 9113, section 6.5.2. Lists from the same cached header block count once. Calls
	// beyond the limit end with RESOURCE_EXHAUSTED.
	MaxOpenHeaderBytes int
	// TotalOpenHeaderBytes is like MaxOpenHeaderBytes, for all connections together. It does not affect
	// connections with less than 64 KiB of header lists.
	TotalOpenHeaderBytes int
	// MaxQueuedBytes limits the responses that wait for the client to read. Calls beyond the limit
	// are deferred. Beyond four times the limit, inline streams that are not read are reset.
	MaxQueuedBytes int
	// TotalPartialBytes is like MaxPartialBytes, for all connections together. Calls beyond the
	// limit end with RESOURCE_EXHAUSTED. Requests in a single frame are not counted. Connections
	// that hold little may use a quarter more, so that a few others cannot lock them out.
	TotalPartialBytes int
	// TotalQueuedBytes is like MaxQueuedBytes, for all connections together. Beyond the limit,
	// calls are deferred on connections that have more than 64 KiB queued, and registered handlers
	// send only if their stream has nothing queued. Clients that read are always served, so each
	// connection may exceed the limit a little.
	TotalQueuedBytes int
	// MaxStreams limits the open streams of a connection, unless Config.MaxConcurrentStreams sets a lower
	// limit. The limit is announced in SETTINGS, so that clients wait for a free stream.
	MaxStreams int
	// MaxHTTPHandlers limits how many non-gRPC requests may run at once on a connection, because each takes far
	// more memory than a stream. Additional requests wait. A handler that flushes its response is streaming
	// and may never finish, so it no longer counts toward the limit.
	MaxHTTPHandlers int
	// MaxInflight limits a connection's inline unary calls that have no response yet, including
	// canceled ones. Further calls are deferred.
	MaxInflight int
	// MaxInflightBytes limits the request bytes of those calls, plus any added with Call.Charge. Further
	// calls are deferred, so that one client cannot fill the member's queues.
	MaxInflightBytes int
	// TotalInflightBytes is like MaxInflightBytes, for all connections together. Beyond the limit, calls are
	// deferred on connections that have more than 64 KiB in flight. It must be less than the size at which the
	// member rejects requests.
	TotalInflightBytes int
	// ResetBurst and ResetsPerSecond limit the resets that the server sends because of a client's
	// error. ControlBurst and ControlPerSecond limit frames without content. The connection is closed
	// beyond these limits, with ENHANCE_YOUR_CALM. A client that cancels new calls beyond ResetBurst
	// and ResetsPerSecond is only slowed down.
	ResetBurst, ResetsPerSecond    int
	ControlBurst, ControlPerSecond int
}

// withDefaults returns a copy of l in which zero fields are set to their defaults.
func (l Limits) withDefaults() Limits {
	for _, d := range []struct {
		field *int
		value int
	}{
		{&l.MaxHeaderBytes, 64 << 10},    // an auth token may take a few KiB
		{&l.StreamWindowBytes, 64 << 10}, // nearly all puts fit
		{&l.ConnWindowBytes, 1 << 20},
		{&l.MaxPartialBytes, 256 << 20},
		{&l.MaxOpenHeaderBytes, 64 << 20}, // 100,000 streams with a deadline each
		{&l.TotalOpenHeaderBytes, 256 << 20},
		{&l.MaxQueuedBytes, 64 << 20},
		{&l.TotalPartialBytes, 1 << 30},
		{&l.TotalQueuedBytes, 1 << 30},
		{&l.MaxStreams, 1 << 17},
		{&l.MaxHTTPHandlers, 1 << 13},
		{&l.MaxInflight, 1 << 16},
		{&l.MaxInflightBytes, 16 << 20},
		{&l.TotalInflightBytes, 64 << 20}, // at most half of what package replica queues
		{&l.ResetBurst, 20000},            // this many watches may end at once
		{&l.ResetsPerSecond, 1000},
		{&l.ControlBurst, 10000},
		{&l.ControlPerSecond, 1000},
	} {
		if *d.field == 0 {
			*d.field = d.value
		}
	}
	if l.HandshakeTimeout == 0 {
		l.HandshakeTimeout = 2 * time.Minute // grpc-go's default
	}
	return l
}
