// Package httpserver serves HTTP: the health paths, the version, the metrics and the debug pages. It also
// has the listeners, on which HTTP/1.1 and gRPC share a port.
//
// NewClientHandler and NewMetricsHandler return the handlers. Bodies, codes and headers are those
// of etcd, because probes and scripts compare them. Listen opens the listener for a URL. Serve runs
// a Front on it, which detects the protocol of each connection, does the TLS handshake, and passes
// the connection to gRPC or to the HTTP server.
//
// Not here: health itself (Health), the metrics (obs), the gRPC server (app), certificates
// (tlsconf), and the JSON gateway below /v3/ (gateway).
//
// A Front has one goroutine that accepts, one for each connection whose protocol is not known yet,
// and those of the servers. Shutdown waits for all of them.
package httpserver
