// Package lean is a gRPC client that uses little CPU time, so that a load generator on the same
// machine measures the server rather than itself.
//
// A Conn is one HTTP/2 connection without TLS. A single goroutine calls Step, which reads from the socket,
// passes every complete message and every end of stream to a Handler, and then writes everything that the
// handlers have sent in one batch. There is no goroutine per stream and, after the first few requests, no
// allocation per request. Header blocks are compressed with the dynamic table, as in grpc-go, so the server
// does the same work as for ordinary clients. Flow control works in both directions.
//
// It is not a general-purpose client: it has no TLS, message compression, retries or
// deadlines. A GOAWAY from the server is an error. Message bodies may be discarded, but every
// status is checked.
//
// [Closed] is a closed-loop load with many clients over several connections. It records the latency of each
// request.
package lean
