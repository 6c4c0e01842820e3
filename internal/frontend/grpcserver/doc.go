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
// What a connection holds is charged to its account in Config.Memory (ADR 11). If the account is short of memory,
// the client is slowed down, and other connections are not delayed:
//
//	the account must wait    small stream windows and few new streams; a long request waits for its memory;
//	                         so does a compressed one, before it expands; small calls start a few at a time
//	the account is full      no additional streams; what exceeds the announced limits gets REFUSED_STREAM
//	others need the memory   streams that have stalled are reset, and started writes only after a minute
//	the budget is used up    GOAWAY; started writes get ten seconds, and all other streams are reset
//
// REFUSED_STREAM is sent only for calls that have not started or are read-only, because clients repeat them. A call
// that waits for another call, as for a lock, must say so with Park, or enough of them could stop their connection.
//
// Work has limits of its own (limits.go). By default, calls are deferred while their connection has 16 MiB of requests
// in flight, or all connections together have 64 MiB.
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
// Each file calls only the files listed below it, and those that deal with memory. Calls in the other direction go
// through callbacks: messageReceiver, notifications and timers.
//
//	server, conn                       listeners, connections
//	reader, dispatch                   the read loop, frames by type
//	headerblocks, newstream            HEADERS and CONTINUATION open a stream
//	data, messages, expand             DATA is split into messages, which are decompressed
//	control, keepalive, ticks          SETTINGS, PING and other control frames; timers
//
//	charges, pressure, reclaim         memory: what is charged, throttling, resets and eviction
//
//	startcall, call                    deferred requests, inline unary calls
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
//	goaway, floods, limits             graceful drain, rate limits, limits on work
//
//	stream                             the stream type, and the table of open streams
//	output, notify, timers             helpers that the methods of conn use under conn.mu
//	requestheaders, hpack, metadata,
//	frames, context                    encodings of HTTP/2 and gRPC
//	methods, pools, workers            shared by all connections
//
// The locking rules are in the comment on the conn type. See docs/internals/locks.md for the lock order.
package grpcserver
