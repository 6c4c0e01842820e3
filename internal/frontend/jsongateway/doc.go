// Package jsongateway serves the gRPC services as HTTP with JSON: POST /v3/kv/range with a request in
// JSON, and so on for all methods except KV.RangeStream.
//
// New returns a Gateway for all requests below /v3/ and /keelson/. Each request becomes a gRPC call to the
// member's own gRPC server, over a connection in memory. So limits, checks, metadata, metrics and
// errors are those of other clients. Each client connection has its own gRPC connection while it
// has requests (clients.go):
//
//	curl --> http.Server --> Gateway --> grpc client ==net.Pipe==> grpc.Server
//
// Paths, JSON mapping and errors are those of grpc-gateway with etcd's settings. etcd's API module
// registers KV, Watch, Lease, Cluster, Maintenance and Auth. recipes.go registers Lock and
// Election, whose generated code is part of etcd's server. operations.go registers what etcd does
// not have. A WebSocket has one request object in
// each message of the client, and one line of the answer in each message to it (socket.go).
//
// A JSON object may be eight times as long as the largest gRPC message, which base64 with escaped
// characters can need. Longer ones are refused like invalid JSON. Large requests and responses
// wait for memory (budget.go, streams.go). A slow client is disconnected only while others wait for
// the memory that it holds (pool.go).
// Only a few goroutines convert large objects at one time (slots.go).
//
// Not here: host names, origins and the old prefix /v3beta/ (web), and the methods (rpc, server).
//
// Goroutines: one accepts connections in memory, and one reads each WebSocket. Close waits for all.
// A pool has one goroutine while requests wait for it.
package jsongateway
