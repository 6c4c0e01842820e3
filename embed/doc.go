// Package embed runs a Keelson member inside another program or a test.
//
//	e, err := embed.Start(ctx, "") // a single-member cluster, in memory
//	...
//	defer e.Close()
//	client, err := e.Client()
//
// The module path "keelson" cannot be fetched with go get. Clone the repository
// and add these lines to your go.mod, then run go mod tidy:
//
//	require keelson v0.0.0
//	replace keelson => ../keelson // the path of your clone
//
// The API follows go.etcd.io/etcd/server/v3/embed: [Config] with [NewConfig]
// and [ConfigFromFile], [StartEtcd], and [Etcd] with its Server, listeners, Err
// and Close. Code that uses only this subset can import "keelson/embed" in its
// place. Config omits the fields whose types belong to etcd's server packages.
//
// Several members can run in one process. They share only gRPC's logger.
package embed
