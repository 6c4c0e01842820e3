// Package frontend groups the packages that talk to clients: the gRPC server (grpcserver) and its services
// (rpc), the JSON gateway, the HTTP endpoints (httpserver), the web console with its decoder for
// Kubernetes objects (kubetypes), and etcd's grpc-proxy and TCP gateway (proxy).
//
// The packages in this directory may import server and everything below it.
package frontend
