// Command etcdutlref is `snapshot restore` of etcd's etcdutl, built from its public package, for tests and
// comparisons. The whole of etcdutl would add dependencies that nothing else needs.
//
//	etcdutlref snapshot restore FILE --data-dir DIR [flags]
//
// The flags --name, --initial-cluster and --initial-advertise-peer-urls have the same defaults as in etcdutl.
package main

import (
	"flag"
	"fmt"
	"os"
	"strings"

	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"
)

const defaultPeerURL = "http://localhost:2380"

func main() {
	if len(os.Args) < 4 || os.Args[1] != "snapshot" || os.Args[2] != "restore" {
		fmt.Fprintln(os.Stderr, "usage: etcdutlref snapshot restore FILE --data-dir DIR [flags]")
		os.Exit(2)
	}
	cfg := snapshot.RestoreConfig{
		SnapshotPath:        os.Args[3],
		InitialClusterToken: "etcd-cluster",
		InitialMmapSize:     10 << 30, // as in etcdutl
	}
	flag.StringVar(&cfg.OutputDataDir, "data-dir", "", "the data directory to create")
	flag.StringVar(&cfg.Name, "name", "default", "the member's name")
	flag.StringVar(&cfg.InitialCluster, "initial-cluster", "default="+defaultPeerURL, "the members of the new cluster")
	peerURLs := flag.String("initial-advertise-peer-urls", defaultPeerURL, "the member's peer URLs")
	_ = flag.CommandLine.Parse(os.Args[4:]) // Parse exits on an error.
	cfg.PeerURLs = strings.Split(*peerURLs, ",")

	if err := snapshot.NewV3(zap.NewNop()).Restore(cfg); err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(1)
	}
}
