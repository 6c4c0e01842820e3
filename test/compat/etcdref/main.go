// Command etcdref is etcd 3.7, built from its Go module, for the tests that compare Keelson with
// etcd or run both in one cluster. It takes all of etcd's flags.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
