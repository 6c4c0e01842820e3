// Package rpc serves etcd's gRPC services. It decodes requests, rejects invalid ones, calls the server
// through the interfaces in deps.go, and encodes responses and statuses. It knows the error texts and
// codes that clients depend on, but holds none of the store's state.
//
// Register adds the services to a server of package grpcserver: KV, Watch, Lease, Cluster,
// Maintenance, Auth, Lock, Election and Health. Methods fall into four groups:
//
//	hot unary methods    call.go, kv.go, lease.go        on the connection's reader,
//	                                                     often with a later response
//	LeaseKeepAlive       keepalive.go                    on the connection's reader
//	Watch                watch*.go                       requests on the connection's reader,
//	                                                     responses by pumps
//	all others           method.go                       a goroutine for each call
//
// Each hot method is one function, which runs again on a goroutine if it would block. Local (local.go) calls the same
// functions in process. Methods whose responses are built as a whole and may be large are wrapped by listing, which
// keeps their memory reserved until the response has been sent.
//
// Order of checks for a unary call (gate.go): decode; closure; capability; learner; client API version;
// leader, if the client requires one; space quota; rules for the request itself; the server. A
// stream passes the gate before its first message is read. All methods are counted, traced, and
// logged if slow.
//
// Package server handles authentication, permissions, consistency and proposals. Package watch
// produces events, and package jsongateway translates JSON.
//
// The package runs these goroutines: the pumps for Watch streams, one goroutine for each LeaseKeepAlive stream
// while a renewal has to wait, and one goroutine for each call that may block. It writes nothing to disk.
package rpc
