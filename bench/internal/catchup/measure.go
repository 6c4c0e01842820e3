package catchup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// trial is one system under test.
type trial struct {
	o        *options
	cluster  *proc.Cluster
	leader   int // the leader at the time the member is restarted
	fillTook time.Duration
}

// away is the index of the member that is stopped and later catches up.
const away = 2

// measure runs one system from start to end and removes its data.
func (o *options) measure(ctx context.Context, name, bin, dir string) error {
	c, err := proc.NewCluster(bin, dir, 3, proc.Settings{
		"snapshot-count": snapshotCount, "snapshot-catchup-entries": o.catchUpEntries,
	})
	if err != nil {
		return err
	}
	defer func() {
		c.Close()
		if !o.keep {
			os.RemoveAll(dir) // the next system needs the space
		}
	}()
	if o.apart != "" {
		elsewhere, err := os.MkdirTemp(o.apart, "keelson-bench-catchup-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(elsewhere)
		defer c.Close() // before its data are removed
		c.Members[away].Modest = true
		if err := c.Members[away].PutDataUnder(elsewhere); err != nil {
			return err
		}
	}
	if err := c.Start(ctx); err != nil {
		return err
	}
	t := &trial{o: o, cluster: c}
	if err := t.goAway(ctx); err != nil {
		return err
	}
	if err := t.fill(ctx); err != nil {
		return fmt.Errorf("fill: %w", err)
	}
	r, err := t.comeBack(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("\n%s\n", name)
	r.print(o)
	if err := t.rubbish(ctx, name); err != nil {
		return err
	}
	return t.compare(ctx)
}

// goAway stops the member gracefully, after moving leadership to another member.
func (t *trial) goAway(ctx context.Context) error {
	if err := t.cluster.MakeLeader(ctx, 0); err != nil {
		return err
	}
	return t.cluster.Members[away].Stop()
}

// fill writes the requested amount of data through the leader.
func (t *trial) fill(ctx context.Context) error {
	leader, _, err := t.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	begin := time.Now()
	total := int64(t.o.gb * 1e9 / float64(t.o.size))
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	errs := make(chan error, t.o.fillers)
	for range t.o.fillers {
		go func() { errs <- t.filler(ctx, leader, &next, total) }()
	}
	for range t.o.fillers {
		if failed := <-errs; failed != nil {
			cancel(failed)
			err = failed
		}
	}
	proc.Progress("")
	t.fillTook = time.Since(begin)
	return err
}

// filler runs one client with its own connection.
func (t *trial) filler(ctx context.Context, leader int, next *atomic.Int64, total int64) error {
	client, err := proc.Dial(t.cluster.Members[leader].ClientURL)
	if err != nil {
		return err
	}
	defer client.Close()
	values := load.NewValues(t.o.size)
	for i := next.Add(1); i <= total; i = next.Add(1) {
		if i%1000 == 0 {
			proc.Progress("filled %d of %d values", i, total)
		}
		if err := putPatiently(ctx, client, fmt.Sprintf("fill/%012d", i), values.Next()); err != nil {
			return err
		}
	}
	return nil
}

// putPatiently retries a put for a while. A timeout or a change of the leader on a loaded
// machine must not end a run of hours.
func putPatiently(ctx context.Context, client *clientv3.Client, key, value string) error {
	for tries := 1; ; tries++ {
		limited, cancel := context.WithTimeout(ctx, 20*time.Second)
		_, err := client.Put(limited, key, value)
		cancel()
		if err == nil || tries == 5 || ctx.Err() != nil {
			return err
		}
		if err := sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

// comeBack starts the member again under a steady load and waits until it has
// caught up.
func (t *trial) comeBack(ctx context.Context) (*report, error) {
	syscall.Sync() // the writeback of the fill would disturb the measurement
	var err error
	if t.leader, _, err = t.cluster.Leader(ctx); err != nil {
		return nil, err
	}
	client, err := proc.Dial(t.cluster.Members[t.leader].ClientURL)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var n atomic.Int64
	value := strings.Repeat("v", t.o.putSize)
	puts := load.StartPaced(ctx, time.Second/time.Duration(t.o.rate), 10*time.Second, func(ctx context.Context) error {
		_, err := client.Put(ctx, fmt.Sprintf("steady/%d", n.Add(1)%1000), value)
		return err
	})
	defer puts.Stop()
	if err := sleep(ctx, 2*time.Second); err != nil { // connections and queues settle
		return nil, err
	}
	r := &report{fillTook: t.fillTook, start: time.Now()}
	if err := sleep(ctx, t.o.window); err != nil {
		return nil, err
	}
	sender := t.cluster.Members[t.leader]
	if r.senderBefore, _, err = sender.Memory(); err != nil {
		return nil, err
	}
	senderPeak := sender.Watch()
	r.back = time.Now()
	err = t.cluster.Relaunch(away)
	receiverPeak := t.cluster.Members[away].Watch()
	if err == nil {
		err = t.interrupt(ctx)
	}
	if err == nil {
		err = t.awaitCaughtUp(ctx)
	}
	r.caughtUp = time.Now()
	r.senderPeak, r.receiverPeak = senderPeak(), receiverPeak()
	if err != nil {
		return nil, err
	}
	if err := sleep(ctx, t.o.window); err != nil {
		return nil, err
	}
	r.end = time.Now()
	puts.Stop()
	r.samples = puts.Since(r.start)
	if r.snapshots, err = t.cluster.Members[away].Metric(ctx, "etcd_network_snapshot_receive_success"); err != nil {
		return nil, err
	}
	leader, _, err := t.cluster.Leader(ctx)
	r.leaderMoved = leader != t.leader
	return r, err
}

// awaitCaughtUp waits until the member has applied everything that the leader had
// committed at the previous check, about 50 ms earlier.
func (t *trial) awaitCaughtUp(ctx context.Context) error {
	// Below 5 MB/s something is broken.
	limit := time.Minute + time.Duration(t.o.gb*200)*time.Second
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not caught up after %s", limit))
	defer cancel()
	begin := time.Now()
	var committed uint64 // at the check before
	for {
		follower, err := t.cluster.Status(ctx, away)
		if err == nil && committed > 0 && follower.RaftAppliedIndex >= committed {
			proc.Progress("")
			return nil
		}
		if err := t.cluster.Err(); err != nil {
			return err
		}
		if leader, err := t.cluster.Status(ctx, t.leader); err == nil {
			committed = leader.RaftIndex
		}
		proc.Progress("catching up for %.0f s", time.Since(begin).Seconds())
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// compare checks that all members hold the same data.
func (t *trial) compare(ctx context.Context) error {
	limit := time.Minute + time.Duration(t.o.gb*60)*time.Second
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("hashes took more than %s", limit))
	defer cancel()
	var revision int64
	hashes := map[uint32]bool{}
	for i, m := range t.cluster.Members {
		client, err := t.cluster.Client(i)
		if err != nil {
			return err
		}
		// The read is linearizable, so the member has applied the revision in the response.
		res, err := client.Get(ctx, "steady/1")
		if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
		if revision == 0 {
			revision = res.Header.Revision
		}
		h, err := client.HashKV(ctx, m.ClientURL, revision)
		if err != nil {
			return fmt.Errorf("hash of %s: %w", m.Name, err)
		}
		hashes[h.Hash] = true
	}
	if len(hashes) != 1 {
		return errors.New("the members' hashes differ")
	}
	fmt.Printf("  %-26s equal at revision %d\n", "hashes of all members", revision)
	return nil
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
