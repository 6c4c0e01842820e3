// Package grpcserver is a gRPC server over HTTP/2. It accepts connections and passes calls to
// handlers. It knows nothing about etcd's messages.
//
// There are three kinds of handlers:
//
//	HandleUnary      a function on the reader goroutine of the connection. It must not block.
//	                 The response may come later, from any goroutine
//	HandleStream     the same for streams: callbacks for messages, a queue for responses
//	RegisterService  grpc-go handlers. Each call has its own goroutine
//
// Requests that are not gRPC go to an http.Handler.
//
// # Path of a request
//
//	socket --read--> reader goroutine: all complete frames of one read
//	                   |  header blocks, messages
//	                   v
//	                 handler --- Reply -----------------+
//	                   |                                v
//	                   +--> other goroutines, Replies --> output of the connection
//	                                                    |  one write for a batch
//	                                                    v
//	                                                  socket
//
// # Contract
//
// A grpc-go client sees the behavior of grpc-go's server: the same statuses, error texts,
// metadata, deadlines, keepalive, GOAWAY and compression.
//
// Every queue has a limit (limits.go). A client that does not read, or that sends too much, can use
// only a limited amount of memory before its calls wait or its connection is closed. Other connections
// are not delayed. These are the default limits for all connections together:
//
//	incomplete requests   1 GiB     further calls fail with RESOURCE_EXHAUSTED
//	header lists          256 MiB   further calls fail with RESOURCE_EXHAUSTED
//	queued responses      1 GiB     further calls wait on connections that have queued responses
//	requests in flight    64 MiB    further calls wait; the limit per connection is 16 MiB
//
// An inline unary call allocates no memory on a connection that has served some calls before.
//
// Package httpserver handles TLS and protocol selection, and package rpc interprets the messages.
// Handlers that block must watch their context. The package writes nothing to disk.
//
// # Goroutines
//
// Each connection has a reader and a writer goroutine. Each Server has one goroutine for timers.
// Each running registered call or HTTP request has its own goroutine. Batch writers and compressors run when
// there is work for them. The reader also writes after a batch of frames, if no other goroutine is writing.
// All goroutines exit on Stop, or on GracefulStop once the last call has finished.
//
// # Files
//
// Each file calls only the files listed below it. Calls in the other direction go through callbacks:
// messageReceiver, notifications and timers.
//
//	server, conn                       listeners, connections
//	reader, dispatch                   the read loop, frames by type
//	headerblocks, newstream            HEADERS and CONTINUATION open a stream
//	data, messages                     DATA is split into messages
//	control, keepalive, ticks          SETTINGS, PING and other control frames; timers
//
//	startcall, call                    inline unary calls
//	inlinestream                       inline streams
//	registered, serverstream,
//	registeredstream                   grpc-go handlers
//	httpcall, httpresponse             http.Handler
//
//	replies                            responses to many connections
//	sendfrom, compress                 messages from a Source, compressed messages
//	writer                             writes to the socket
//	response                           headers, messages and trailers of a response
//	close                              stream errors, connection errors, the end of a stream
//	chunks, sendqueue, sendwindow      flow control for what the server sends
//	recvwindow                         flow control for what the client sends
//	goaway, floods, budget             graceful drain, rate limits, memory limits
//
//	stream                             the stream type, and the table of open streams
//	output, notify, timers             helpers that the methods of conn use under conn.mu
//	requestheaders, hpack, metadata,
//	frames, context                    encodings of HTTP/2 and gRPC
//	methods, pools, workers            shared by all connections
//
// The locking rules are in the comment on the conn type. See docs/internals/locks.md for the lock order.
package grpcserver
