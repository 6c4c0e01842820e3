package proxy

import (
	"math"

	"google.golang.org/grpc"
)

// upstreamOptions returns the options of the connection to the cluster.
func upstreamOptions(maxRecvBytes int) []grpc.DialOption {
	if maxRecvBytes <= 0 {
		maxRecvBytes = math.MaxInt32
	}
	return []grpc.DialOption{
		// This removes clientv3's interceptor, which repeats a call up to 100 times. Retrying is up to the
		// client: only it can get a new token, and only it knows whether a write may be applied twice.
		grpc.WithUnaryInterceptor(nil),
		// Calls that bypass clientv3 get the same treatment as those that use it.
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(maxRecvBytes)),
	}
}
