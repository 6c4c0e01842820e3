// Package httpserver serves the health, version, metrics and debug pages over HTTP. It also provides
// the listeners on which HTTP/1.1 and gRPC share a port.
//
// NewClientHandler and NewMetricsHandler return the handlers. Their bodies, status codes and headers
// match etcd's, because probes and scripts depend on them. Listen opens the listener for a URL. Serve
// runs a Front on it, which detects each connection's protocol, performs the TLS handshake, and hands
// the connection to the gRPC or HTTP server. Until the member is ready, gRPC connections wait there (await.go).
//
// A Front charges each client connection to the memory budget (account.go), and lets the budget find the requests
// that wait for their client without progress (progress.go). With a budget, package grpcserver serves all HTTP/2
// connections and keeps their accounts.
//
// Other packages determine health (see Health), collect metrics (observability), load certificates (tlsconf),
// and serve gRPC (grpcserver) and the JSON API under /v3/ (jsongateway).
//
// A Front runs one goroutine that accepts connections, one for each connection whose protocol is not
// yet known, and the servers' own goroutines. Shutdown waits for all of them.
package httpserver
