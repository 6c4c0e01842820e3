// Package proxy implements the subcommands `etcd gateway start`, which forwards TCP connections to
// members, and `etcd grpc-proxy start`, which is a caching gRPC proxy for a cluster. Neither stores
// data.
//
// Main runs either command and returns its exit code. System holds the operating system dependencies.
//
//	main.go            arguments -> command -> exit code
//	gateway*.go, tcp.go   connections in, connections out
//	grpcproxy*.go      options, listeners, pages of the gRPC proxy
//	serve.go codec.go  what a client's call or stream is charged
//	kv.go cache.go     ranges, cached for serializable reads
//	watch*.go          many watchers of a range, one watch in the cluster
//	lease.go           leases; renewals are forwarded in batches
//	upstream.go        the connection to the cluster, which all clients share except for replays
//	sizes.go           the size of each response on that connection, before it is received
//	cluster.go         proxies as members
//	relay.go           all other methods, as bytes
//
// Flags, defaults, messages, log lines and pages match etcd's. Each request is forwarded with the
// client's token. A shared watch uses the token of the client that opened it, so the proxy checks other
// clients' permissions with a read before they join it.
//
// The proxy resumes watches, but does not retry other calls that fail. An error goes only to the client that
// caused it.
//
// The gRPC proxy stays within --memory-limit. An eighth of the memory for clients is for the cache, and the rest is a
// memory.Budget. A response stays at the member until the client's account has paid for it, and stays charged until the
// client has read it. The watchers of a client that does not read pause when its account is under pressure, and catch
// up later. History is fetched only as fast as the client reads it. Connections are also limited by the file
// descriptors of the process.
//
// Goroutines: the gateway has two per connection and one that retries failed endpoints. The gRPC
// proxy has one per watch in the cluster, three per watch stream and two per keep-alive stream, plus the
// goroutines for its calls, its listeners, its budget and its registration.
// All end with the context given to Main.
package proxy
