// Package lean is a gRPC client that uses little CPU time, so that a load generator on the same
// machine measures the server rather than itself.
//
// A Conn is one HTTP/2 connection without TLS. One goroutine calls Step, which reads from the
// socket, passes every complete message and every end of a stream to a Handler, and writes all
// that the handlers have sent at once. There is no goroutine per stream, and after the first
// requests no allocation per request. Header blocks are compressed like those of grpc-go, with
// the dynamic table, so the server has the same work as with ordinary clients. Flow control
// works in both directions.
//
// It is not a general-purpose client: it has no TLS, message compression, retries or
// deadlines. A GOAWAY from the server is an error. Message bodies may be discarded, but every
// status is checked.
//
// Closed is a load of many clients over several connections. It records the latency of each
// request.
package lean
