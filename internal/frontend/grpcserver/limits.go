package grpcserver

import "time"

// Limits bounds the work that a connection may cause. Memory is limited by Config.Memory instead. Zero fields get
// default values.
type Limits struct {
	// HandshakeTimeout is how long the client's preface and first SETTINGS may take.
	HandshakeTimeout time.Duration
	// MaxHeaderBytes limits the header list of a request. The encoded header block may be twice as large.
	MaxHeaderBytes int
	// StreamWindowBytes and ConnWindowBytes are the flow-control windows for what clients send.
	StreamWindowBytes int
	ConnWindowBytes   int
	// MaxStreams limits the open streams of a connection, unless Config.MaxConcurrentStreams sets a lower
	// limit. The limit is announced in SETTINGS, so that clients wait for a free stream.
	MaxStreams int
	// MaxInflight limits a connection's inline unary calls that have no response yet, including
	// canceled ones. Further calls are deferred.
	MaxInflight int
	// MaxInflightBytes limits the request bytes of those calls, plus any added with Call.Charge. Further
	// calls are deferred, so that one client cannot fill the member's queues. Calls of registered services
	// do not count, because they may wait indefinitely.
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
		{&l.MaxStreams, 1 << 17},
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
