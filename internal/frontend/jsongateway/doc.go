// Package jsongateway serves the gRPC services as JSON over HTTP. Every method except KV.RangeStream
// has a path, such as POST /v3/kv/range.
//
// New returns a Gateway that handles all requests under /v3/ and /keelson/. Each request becomes a call
// to the member's own gRPC server over an in-memory connection, so it gets the same limits, checks,
// metadata, metrics and errors as any other client. Each client connection has its own gRPC connection
// while it has active requests (clients.go):
//
//	curl --> http.Server --> Gateway --> grpc client ==net.Pipe==> grpc.Server
//
// Paths, JSON mapping and errors follow grpc-gateway with etcd's settings. etcd's API module registers
// KV, Watch, Lease, Cluster, Maintenance and Auth. recipes.go registers Lock and Election, whose
// generated code is part of etcd's server, and operations.go registers Keelson's own methods. On a
// WebSocket, each message from the client is one request object, and each message to the client is one
// line of the response (socket.go).
//
// A JSON object may be eight times as long as the largest gRPC message, to allow for base64 with
// escaped characters. Longer objects are rejected like invalid JSON. Large requests and responses wait
// for memory (budget.go, streams.go). A slow client is disconnected only if others are waiting for the
// memory that it holds (pool.go). Only a few goroutines convert large objects at a time (slots.go).
//
// Package httpserver checks host names and origins and rewrites the old /v3beta/ prefix. Packages rpc
// and server implement the methods.
//
// One goroutine accepts in-memory connections and one reads each WebSocket; Close waits for all of them.
// Each pool also runs one goroutine while requests are waiting for it.
package jsongateway
