// Package grpcserver is a gRPC server over HTTP/2. It accepts connections and passes calls to
// handlers. It does not know the messages of etcd.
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
// A grpc-go client sees the behaviour of grpc-go's server: the same statuses, error texts,
// metadata, deadlines, keepalive, GOAWAY and compression.
//
// Every queue has a limit (limits.go). A client that does not read, or that sends too much, costs
// a limited amount of memory. Then its calls wait or its connection is closed. Other connections
// are not delayed. These are the default limits for all connections together:
//
//	incomplete requests   1 GiB     more end with RESOURCE_EXHAUSTED
//	header lists          256 MiB   more end with RESOURCE_EXHAUSTED
//	queued responses      1 GiB     more calls wait on connections that have queued responses
//	requests in flight    64 MiB    more wait; 16 MiB for one connection
//
// An inline unary call allocates no memory on a connection that has served some calls before.
//
// Other packages are responsible for TLS and the choice of protocol (web) and for messages (rpc).
// Handlers that block must watch their context. The package writes nothing to disk.
//
// # Goroutines
//
// Each connection has a reader and a writer goroutine. Each Server has one goroutine for timers.
// Each running registered or HTTP call has one. Batch writers and compressors run when there is
// work for them. The reader also writes after a batch of frames, if no other goroutine does. All
// goroutines end with Stop, or with GracefulStop after the last call.
//
// # Files
//
// A file calls only files below it. Calls upwards are callbacks: messageReceiver, notifications
// and timers.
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
//	stream                             the type stream, and the table of open streams
//	output, notify, timers             what the methods of conn use below conn.mu
//	requestheaders, hpack, metadata,
//	frames, context                    encodings of HTTP/2 and gRPC
//	methods, pools, workers            shared by all connections
//
// The lock rule is in the comment of the type conn. docs/internals/locks.md has the order of the locks.
package grpcserver
