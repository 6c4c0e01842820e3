// Command bench runs Keelson's benchmarks, most of them side by side with etcd. Run it without
// arguments for the list. docs/develop/bench.md describes the method, and NOTES.md has past results.
package main

import (
	"fmt"
	"os"

	"keelson/bench/internal/big"
	"keelson/bench/internal/catchup"
	"keelson/bench/internal/compare"
	"keelson/bench/internal/failover"
	"keelson/bench/internal/fairness"
	"keelson/bench/internal/floor"
	"keelson/bench/internal/memory"
	"keelson/bench/internal/million"
	"keelson/bench/internal/restore"
	"keelson/bench/internal/serial"
	"keelson/bench/internal/snapshot"
	"keelson/bench/internal/standard"
)

var benchmarks = []struct {
	name, summary string
	main          func()
}{
	{"standard", "Keelson and etcd with three members and mutual TLS; about seven minutes", standard.Main},
	{"publish", "rewrite the results page, the chart and the README's table from a standard run", standard.Publish},
	{"serial", "the work per write that more cores cannot share, and memory per million keys", serial.Main},
	{"compare", "Keelson and etcd with large stores, lists and many watchers; about an hour", compare.Main},
	{"million", "startup time, memory and list cost with a million keys", million.Main},
	{"big", "ten million keys and 20 GB of values; needs 30 GB of disk space", big.Main},
	{"fairness", "the latency of a modest client next to a greedy one", fairness.Main},
	{"memory", "whether hostile or heavy clients take a member past its memory limit", memory.Main},
	{"failover", "how long writes wait when the leader is lost", failover.Main},
	{"catchup", "a member that is gigabytes behind catches up under load", catchup.Main},
	{"snapshot", "the effect of a snapshot download on writes", snapshot.Main},
	{"restore", "restoring a snapshot and converting an etcd data directory", restore.Main},
}

func main() {
	floor.ServeIfMember()
	for _, b := range benchmarks {
		if len(os.Args) > 1 && os.Args[1] == b.name {
			os.Args = append([]string{"bench " + b.name}, os.Args[2:]...)
			b.main()
			return
		}
	}
	fmt.Fprint(os.Stderr, "Usage: bench NAME [flags]\n\n")
	for _, b := range benchmarks {
		fmt.Fprintf(os.Stderr, "  %-9s %s\n", b.name, b.summary)
	}
	fmt.Fprint(os.Stderr, "\nRun bench NAME -help for the flags of a benchmark.\n")
	os.Exit(2)
}
