package rpc

import (
	"time"

	"google.golang.org/grpc/codes"
)

// discard is the Observer of a member without metrics.
type discard struct{}

func orDiscard(o Observer) Observer {
	if o == nil {
		return discard{}
	}
	return o
}

func (discard) Method(string, string, MethodKind) MethodObserver { return discard{} }
func (discard) ClientRequest(MethodKind, string)                 {}
func (discard) BytesReceived(int)                                {}
func (discard) BytesSent(int)                                    {}
func (discard) StreamFailed(string, string)                      {}
func (discard) WatchSending() time.Time                          { return time.Time{} }
func (discard) WatchSent(time.Time, int, bool)                   {}
func (discard) Started() time.Time                               { return time.Time{} }
func (discard) Received()                                        {}
func (discard) Sent()                                            {}
func (discard) Handled(codes.Code, time.Time)                    {}

// noTrace is the Trace of a call without spans.
type noTrace struct{}

func (noTrace) Request(any)     {}
func (noTrace) Response([]byte) {}
func (noTrace) End(error)       {}
