// Package jsongateway serves the gRPC services as JSON over HTTP. Every method except KV.RangeStream
// has a path, such as POST /v3/kv/range.
//
// New returns a Gateway that handles all requests under /v3/ and /keelson/. It converts each request to the wire
// format and calls the service in process, with the client's own address and accounts. So a JSON client gets the
// same limits, checks, metrics and errors as a gRPC client. As in etcd, its certificate never names its user.
//
//	curl --> http.Server --> Gateway --> rpc.Local --> server
//
// Paths (routes.go), the JSON mapping, headers and errors (call.go) follow grpc-gateway with etcd's settings. On a
// WebSocket, each message from the client is one request object, and each message to the client is one
// line of the response (socket.go).
//
// Ordinary messages are converted directly between JSON and the wire format (schema.go, decode.go, encode.go).
// Anything unusual goes through protojson, and tests check that both ways agree. A response is converted while it
// is written, so a list or an event of any size needs one buffer of 96 KiB (response.go).
//
// A JSON object may be eight times as long as the largest gRPC message, to allow for base64 with
// escaped characters. Longer objects are rejected like invalid JSON. Large requests reserve memory as they arrive
// (request.go), and the memory budget decides what happens to clients that stall. Only a few goroutines convert
// large objects at a time (slots.go).
//
// Package httpserver checks host names and origins and rewrites the old /v3beta/ prefix. Packages rpc
// and server implement the methods.
//
// One goroutine reads each WebSocket, and one reads the requests of each stream that has more than one.
package jsongateway
