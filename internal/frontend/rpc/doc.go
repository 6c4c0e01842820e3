// Package rpc serves the gRPC services of etcd. It decodes requests, refuses invalid ones, calls
// the server by the interfaces of deps.go, and encodes responses and statuses. It knows the error
// texts and codes that clients depend on. It has no state of the store.
//
// Register adds the services to a server of package grpcserver: KV, Watch, Lease, Cluster,
// Maintenance, Auth, Lock, Election and Health. Each method is served in one way:
//
//	hot unary methods    call.go, kv.go, lease.go        on the connection's reader,
//	                                                     often answered later
//	LeaseKeepAlive       keepalive.go                    on the connection's reader
//	Watch                watch.go, watch_pump.go         requests on the connection's reader,
//	                                                     responses by pumps
//	all others           method.go                       a goroutine for each call
//
// lists.go limits the memory of large responses of the last kind.
//
// Order of checks for a unary call (gate.go): decode; capability; learner; client API version;
// leader, if the client requires one; space quota; rules for the request itself; the server. A
// stream passes the gate before its first message is read. All methods are counted, traced, and
// logged if slow.
//
// Other packages are responsible for authentication, permissions, consistency and proposals
// (server), for events (watch) and for JSON (gateway).
//
// Goroutines: the pumps for Watch streams; one for a LeaseKeepAlive stream while a renewal has to
// wait; one for each call that may block. The package writes nothing to disk.
package rpc
