// Package fairness measures how a greedy client affects a modest client (docs/operate/fairness.md). Client A
// sends 500 puts and 1000 lease renewals per second from 127.0.0.2. Client B runs in its own process and keeps
// many requests in flight from 127.0.0.1. Three servers take turns: Keelson with --fair-queueing, Keelson
// without it, and etcd. In the turn named "apart", client B uses a different member, so the clients share only
// the machine. Figures are medians over the rounds, and error counts are sums. The benchmark enforces no
// thresholds.
package fairness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"keelson/bench/internal/lean"
	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

type options struct {
	bin, peer, only     string
	rounds, keys, bytes int
	length              time.Duration
}

// row describes the load that client B generates.
type row struct {
	name               string
	puts, bytes, lists int // puts and lists in flight
}

var rows = []row{
	{name: "quiet"},
	{name: "64 puts", puts: 64, bytes: 256},
	{name: "1000 puts", puts: 1000, bytes: 256},
	{name: "10000 puts", puts: 10_000, bytes: 256},
	{name: "1000 puts of 16 KiB", puts: 1000, bytes: 16 << 10},
	{name: "100 lists", lists: 100},
	{name: "both", puts: 1000, bytes: 256, lists: 100},
}

// The columns.
const (
	putP50 = iota
	putP99
	renewalP99
	errorsA
	putRate
	listRate
	errorsB
	cpuPerPut
	memory
	columns
)

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	var o options
	flag.StringVar(&o.bin, "bin", "../bin/etcd", "Keelson's server binary")
	flag.StringVar(&o.peer, "peer", "", "etcd's server binary; 'build' builds it; empty: no comparison")
	flag.StringVar(&o.only, "only", "", "run only the rows that match this regular expression, such as '100 lists, fair'")
	flag.IntVar(&o.rounds, "rounds", 3, "rounds of each row")
	flag.IntVar(&o.keys, "keys", 50_000, "number of keys in a list")
	flag.IntVar(&o.bytes, "bytes", 100, "size in bytes of the listed values; etcd needs memory for 100 lists")
	flag.DurationVar(&o.length, "length", 3*time.Second, "duration of a round")
	addrB := flag.String("client-b", "", "internal: act as client B for the row in -only, against this address")
	flag.Parse()
	if *addrB != "" {
		os.Exit(proc.Main("fairness", false, func(ctx context.Context, _ string) error { return o.clientB(ctx, *addrB) }))
	}
	os.Exit(proc.Main("fairness", false, o.run))
}

func (o *options) run(ctx context.Context, dir string) error {
	only, err := regexp.Compile(o.only)
	if err != nil {
		return err
	}
	names, bins := []string{"fair", "not fair", "apart"}, []string{o.bin, o.bin, o.bin}
	if o.peer != "" {
		peer, err := proc.Peer(ctx, o.peer, "../test/compat", dir)
		if err != nil {
			return err
		}
		names, bins = append(names, "etcd"), append(bins, peer)
	}
	fmt.Println(
		"| B | server | A put p50, ms | p99 | renewal p99 | errors | B puts/s | lists/s | errors | CPU us/put | peak MB |\n" +
			"|---|---|---|---|---|---|---|---|---|---|---|",
	)
	for _, r := range rows {
		seen := make([][columns][]float64, len(names))
		for range o.rounds {
			for i, name := range names {
				if !only.MatchString(r.name + ", " + name) {
					continue
				}
				got, err := o.round(ctx, bins[i], filepath.Join(dir, "data"), name, r)
				if ctx.Err() != nil {
					return ctx.Err()
				}
				if err != nil {
					fmt.Printf("| %s | %s | a round failed: %v |\n", r.name, name, err)
					continue
				}
				for c, v := range got {
					seen[i][c] = append(seen[i][c], v)
				}
			}
		}
		for i, name := range names {
			if len(seen[i][0]) == 0 {
				continue
			}
			fmt.Printf("| %s | %s |", r.name, name)
			for c, values := range seen[i] {
				fmt.Printf(" %s |", cell(c, values))
			}
			fmt.Println()
		}
	}
	fmt.Println("load average:", proc.LoadAverage())
	return nil
}

func cell(column int, values []float64) string {
	v := load.SpreadOf(values).Median
	if column == errorsA || column == errorsB {
		v = 0
		for _, n := range values {
			v += n
		}
	}
	if v >= 100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}

// start starts a member that has the keys for a row.
func (o *options) start(ctx context.Context, bin, dir string, fair bool, r row) (*proc.Cluster, error) {
	c, err := proc.NewCluster(
		bin,
		dir,
		1,
		proc.Settings{"fair-queueing": fair, "enable-pprof": true, "quota-backend-bytes": int64(8 << 30)},
	)
	if err != nil {
		return nil, err
	}
	if err = c.Start(ctx); err == nil && r.lists > 0 {
		err = o.fill(ctx, c.Members[0])
	}
	if err != nil {
		c.Close()
	}
	return c, err
}

// round measures one turn of a row on a new member.
func (o *options) round(ctx context.Context, bin, dir, turn string, r row) (got [columns]float64, err error) {
	defer os.RemoveAll(dir)
	c, err := o.start(ctx, bin, dir, turn == "fair", r)
	if err != nil {
		return got, err
	}
	defer c.Close()
	ofB := c
	if turn == "apart" {
		if ofB, err = o.start(ctx, bin, filepath.Join(dir, "b"), false, r); err != nil {
			return got, err
		}
		defer ofB.Close()
	}
	m, dialer := c.Members[0], net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	conn, err := grpc.NewClient(
		m.Addr(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(
			func(ctx context.Context, addr string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", addr) },
		),
	)
	if err != nil {
		return got, err
	}
	defer conn.Close()
	kv, leases := pb.NewKVClient(conn), pb.NewLeaseClient(conn)
	lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
	if err != nil {
		return got, err
	}
	puts := load.StartPaced(ctx, 2*time.Millisecond, 10*time.Second, func(ctx context.Context) error {
		_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 256)})
		return err
	})
	renewals := load.StartPaced(
		ctx,
		time.Millisecond,
		10*time.Second,
		func(ctx context.Context) error { return renew(ctx, leases, lease.ID) },
	)
	peak, from := ofB.Members[0].Watch(), time.Now().Add(warmUp)
	err = o.greedy(ctx, ofB.Members[0], r, &got)
	puts.Stop()
	renewals.Stop()
	got[memory] = load.MB(peak())
	took := func(p *load.Paced) (all []time.Duration) {
		for _, s := range p.Since(from) {
			if s.Err != nil {
				got[errorsA]++
				if got[errorsA] == 1 {
					fmt.Fprintf(
						os.Stderr,
						"%s, %s: first error of A, after %v: %v\n",
						r.name,
						turn,
						s.Begin.Sub(from).Round(time.Millisecond),
						s.Err,
					)
				}
			}
			if s.Begin.Before(from.Add(o.length)) {
				all = append(all, s.Took())
			}
		}
		return all
	}
	all := took(puts)
	got[putP50], got[putP99], got[renewalP99] = load.Ms(
		load.Median(all),
	), load.Ms(
		load.Quantile(all, 0.99),
	), load.Ms(
		load.Quantile(took(renewals), 0.99),
	)
	return got, errors.Join(err, c.Err())
}

func renew(ctx context.Context, leases pb.LeaseClient, id int64) error {
	s, err := leases.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(s.Send(&pb.LeaseKeepAliveRequest{ID: id}), s.CloseSend()); err != nil {
		return err
	}
	if _, err = s.Recv(); err == nil {
		_, _ = s.Recv() // read to the end of the stream, which would otherwise be reset
	}
	return err
}

func (o *options) fill(ctx context.Context, m *proc.Member) error {
	c, err := proc.Dial(m.ClientURL)
	if err != nil {
		return err
	}
	defer c.Close()
	kv := pb.NewKVClient(c.ActiveConnection())
	value := make([]byte, o.bytes)
	for i := 0; i < o.keys; {
		txn := &pb.TxnRequest{}
		for ; i < o.keys && len(txn.Success) < 100; i++ {
			txn.Success = append(
				txn.Success,
				&pb.RequestOp{
					Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "list/%08d", i), Value: value}},
				},
			)
		}
		if _, err := kv.Txn(ctx, txn); err != nil {
			return err
		}
	}
	return nil
}

const warmUp = 500 * time.Millisecond

// greedy runs client B's load and fills in B's columns.
func (o *options) greedy(ctx context.Context, m *proc.Member, r row, got *[columns]float64) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	var out bytes.Buffer
	b := exec.CommandContext(ctx, self, "fairness", "-client-b", m.Addr(), "-only", r.name, "-length", o.length.String())
	b.Stdout, b.Stderr = &out, os.Stderr
	if err := b.Start(); err != nil {
		return err
	}
	time.Sleep(warmUp)
	before, err1 := m.CPU()
	time.Sleep(o.length)
	after, err2 := m.CPU()
	if err := errors.Join(err1, err2, b.Wait()); err != nil {
		return err
	}
	err = json.Unmarshal(out.Bytes(), got)
	if got[putRate] > 0 && r.lists == 0 {
		got[cpuPerPut] = load.Us(after-before) / o.length.Seconds() / got[putRate]
	}
	return err
}

// clientB is the main function of client B's process. It prints its columns as JSON.
func (o *options) clientB(ctx context.Context, addr string) error {
	i := slices.IndexFunc(rows, func(r row) bool { return r.name == o.only })
	if i < 0 {
		return fmt.Errorf("there is no row %q", o.only)
	}
	r := rows[i]
	var got [columns]float64
	var all sync.WaitGroup
	var mu sync.Mutex
	var failed error
	run := func(column, clients int, method lean.Method, request func(i int) proto.Message) {
		if clients == 0 {
			return
		}
		var requests [256][]byte
		for i := range requests {
			requests[i], _ = proto.Marshal(request(i)) // it has no text that could be invalid
		}
		var sent atomic.Int64
		l := lean.Closed{Addrs: []string{addr}, Conns: 16, Clients: clients, WarmUp: warmUp, Length: o.length,
			Next: func(_ int, b []byte) (lean.Method, int, []byte, bool) {
				sent.Add(1)
				return method, 0, append(b, requests[rand.IntN(len(requests))]...), true
			}}
		all.Go(func() {
			start := time.Now()
			res, err := l.Run(ctx)
			mu.Lock()
			defer mu.Unlock()
			failed = errors.Join(failed, err)
			if err == nil {
				got[column] = float64(res.Completed()) / res.Elapsed.Seconds()
				if column == listRate { // a single list may take longer than the round
					got[column] = float64(sent.Load()-int64(res.Errors)) / time.Since(start).Seconds()
				}
				got[errorsB] += float64(res.Errors)
			}
		})
	}
	run(putRate, r.puts, "/etcdserverpb.KV/Put", func(i int) proto.Message {
		return &pb.PutRequest{Key: fmt.Append(nil, "b/", i), Value: []byte(load.NewValues(r.bytes).Next())}
	})
	run(
		listRate,
		r.lists,
		"/etcdserverpb.KV/Range",
		func(int) proto.Message { return &pb.RangeRequest{Key: []byte("list/"), RangeEnd: []byte("list0")} },
	)
	all.Wait()
	return errors.Join(failed, json.NewEncoder(os.Stdout).Encode(got))
}
