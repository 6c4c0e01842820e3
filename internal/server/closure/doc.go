// Package closure keeps a running member closed to clients.
//
// A feature that must finish some work before the member may serve clients adds a Reason to the member's Set. While
// the reason applies, package rpc rejects every new call, whether it arrives over gRPC, JSON or WebSocket or comes from
// the console, and /readyz and /health fail. The peer port, /livez and /metrics are not affected, and neither are the
// member's own proposals or streams that are already open.
package closure
