// Localcluster runs three members on this machine, so that you can try a cluster and watch it recover from
// failures. "make run-cluster" builds and starts it.
//
// It only starts and stops processes, as an init system would. The members form and repair the cluster themselves,
// because they run with --peers.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

func main() {
	o := options{restartDelay: 3 * time.Second}
	flag.StringVar(&o.bin, "bin", "bin", "directory that contains etcd and etcdctl")
	flag.StringVar(&o.dir, "dir", "cluster.etcd", "directory for the members' data and logs")
	clients := flag.String("clients", "127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379", "the members' client addresses")
	peers := flag.String("peers", "127.0.0.1:2380,127.0.0.1:22380,127.0.0.1:32380", "the members' peer addresses")
	flag.Parse()
	o.clients, o.peers = strings.Split(*clients, ","), strings.Split(*peers, ",")

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, o, os.Stdin, os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "localcluster:", err)
		os.Exit(1)
	}
}
