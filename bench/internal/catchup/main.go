// Package catchup measures a member that was down while the others wrote gigabytes. The
// entries that it needs are compacted, so it is sent a snapshot while clients continue to
// write. The benchmark prints how long the member takes to catch up, client latency, and the
// memory use of the sender and the receiver. It enforces no thresholds, but fails if the
// members' data differs at the end.
//
// All members share the CPUs and the disk, so the receiver's work also slows
// down the clients. In production the receiver is on another machine: -apart imitates that.
package catchup

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"keelson/bench/internal/proc"
)

type options struct {
	bin, peer, module string
	keep              bool
	gb                float64
	size              int
	fillers           int
	rate              int
	putSize           int
	window            time.Duration
	apart             string
	kills             int
	killSender        bool
	catchUpEntries    int
}

// snapshotCount and the default of catchUpEntries make the members compact their raft
// logs soon.
const snapshotCount = 1000

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	var o options
	flag.StringVar(&o.bin, "bin", "../bin/etcd", "Keelson's server binary")
	flag.StringVar(&o.peer, "peer", "", "etcd's server binary, to compare with; 'build' builds it; empty: no comparison")
	flag.StringVar(&o.module, "module", "../test/compat", "module to build etcd from")
	flag.Float64Var(&o.gb, "gb", 1, "gigabytes that are written while the member is away")
	flag.IntVar(&o.size, "size", 16<<10, "size in bytes of the values written while the member is away")
	flag.IntVar(&o.fillers, "fillers", 16, "number of clients that write while the member is away")
	flag.IntVar(&o.rate, "rate", 200, "puts per second while the member catches up")
	flag.IntVar(&o.putSize, "put-size", 512, "size in bytes of the values written while the member catches up")
	flag.DurationVar(&o.window, "window", 10*time.Second, "time for which puts are measured before and after")
	flag.StringVar(
		&o.apart,
		"apart",
		"",
		"imitate a separate machine: keep the member's data under this directory (another disk, or /dev/shm) "+
			"and run it at the lowest priority",
	)
	flag.IntVar(&o.kills, "kills", 0, "how often a transfer is interrupted by killing the member that receives it")
	flag.BoolVar(&o.killSender, "kill-sender", false, "kill the sender every second time")
	flag.IntVar(
		&o.catchUpEntries,
		"entries",
		500,
		"entries of the log that are kept for members that lag; many of them: it catches up from the log",
	)
	flag.BoolVar(&o.keep, "keep", false, "keep data and logs")
	flag.Parse()
	os.Exit(proc.Main("catchup", o.keep, o.run))
}

func (o *options) run(ctx context.Context, dir string) error {
	if err := o.checkSpace(dir); err != nil {
		return err
	}
	fmt.Printf(
		"3 members; one is away while %.1f GB are written in values of %d B "+
			"(snapshot-count %d, snapshot-catchup-entries %d),\n",
		o.gb,
		o.size,
		snapshotCount,
		o.catchUpEntries,
	)
	fmt.Printf(
		"then catches up while the leader is given %d puts of %d B per second. Latency counts from when a put was due.\n",
		o.rate,
		o.putSize,
	)
	if o.apart != "" {
		fmt.Println("The member's data are on a file system of their own, and it runs at the lowest priority.")
	}
	if err := o.measure(ctx, "keelson", o.bin, filepath.Join(dir, "keelson")); err != nil {
		return fmt.Errorf("keelson: %w", err)
	}
	if o.peer == "" {
		return nil
	}
	bin, err := proc.Peer(ctx, o.peer, o.module, dir)
	if err != nil {
		return err
	}
	if err := o.measure(ctx, "etcd", bin, filepath.Join(dir, "etcd-data")); err != nil {
		return fmt.Errorf("etcd: %w", err)
	}
	return nil
}

// checkSpace returns an error if the disk is too small. Two members are filled with data, and the third keeps
// its old data until it has received the snapshot.
func (o *options) checkSpace(dir string) error {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil {
		return err
	}
	free := float64(fs.Bavail) * float64(fs.Bsize) / 1e9
	if need := 5*o.gb + 2; free < need {
		return fmt.Errorf("%.0f GB are free under %s, %.0f are needed; TMPDIR chooses another place", free, dir, need)
	}
	return nil
}
