// Package proxy implements the subcommands `etcd gateway start`, which forwards TCP connections to
// members, and `etcd grpc-proxy start`, which is a caching gRPC proxy for a cluster. Neither stores
// data.
//
// Main runs either command and returns its exit code. System holds the operating system dependencies.
//
//	main.go            arguments -> command -> exit code
//	gateway*.go, tcp.go   connections in, connections out
//	grpcproxy*.go      options, listeners, pages of the gRPC proxy
//	kv.go cache.go     ranges, cached for serializable reads
//	watch*.go          many watchers of a range, one watch in the cluster
//	lease.go           leases; renewals are forwarded in batches
//	upstream.go        the connection to the cluster, which all clients share except for replays
//	cluster.go         proxies as members
//	relay.go           all other methods, as bytes
//
// Flags, defaults, messages, log lines and pages match etcd's. Each request is forwarded with the
// client's token. A shared watch uses the token of the client that opened it, so the proxy checks other
// clients' permissions with a read before they join it.
//
// The proxy resumes watches, but does not retry other calls. An error goes only to the client that
// caused it.
//
// The cache is limited to 2048 responses and 64 MiB. The watchers of a client that does not read
// pause when its queue is full, and catch up later. History is fetched only as fast as the client reads
// it. Connections are limited by the file descriptors of the process.
//
// Goroutines: the gateway has two per connection and one that retries failed endpoints. The gRPC
// proxy has one per watch in the cluster, three per watch stream and two per keep-alive stream, plus the
// goroutines for its listeners and its registration. All end with the context given to Main.
package proxy
