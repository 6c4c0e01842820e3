package transport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// The "other" type is the ordinary client that runs during a load. It has its own process, because otherwise
// it would be delayed by the goroutines and garbage collections of the load's clients.
type other struct {
	Address, Token string
	JSON           bool
	Restarts       bool   // calls wait for a member that restarts
	Probe          string // a file on the member's disk
}

// otherCall is what the process reports after each call.
type otherCall struct {
	Took time.Duration
	Err  string
	// Machine is the longest time that the probe has taken so far.
	Machine time.Duration
}

// otherPause is the time between two calls. The calls are a put, a get and a lease renewal, in turn.
const otherPause = 5 * time.Millisecond

// start starts the process and returns after its first calls. The machine result is valid only after v.finish
// has been called.
func (o other) start(t testing.TB) (v *victim, machine *time.Duration) {
	t.Helper()
	o.Probe = filepath.Join(t.TempDir(), "probe")
	config, err := json.Marshal(o)
	if err != nil {
		t.Fatal(err)
	}
	cmd, said := exec.Command(os.Args[0], string(config)), new(tail)
	cmd.Env, cmd.Stderr = append(os.Environ(), roleVariable+"=other"), said
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	v, machine = newVictim(0), new(time.Duration)
	go func() {
		defer close(v.done)
		for reports := json.NewDecoder(out); ; {
			var call otherCall
			err := reports.Decode(&call)
			if err != nil {
				err = fmt.Errorf("the other client has ended: %w: %s", err, said)
				time.Sleep(otherPause)
			} else {
				*machine = call.Machine
				if call.Err != "" {
					err = errors.New(call.Err)
				}
			}
			v.record(call.Took, err)
			select {
			case <-v.stop:
				return
			default:
			}
		}
	}()
	v.wait(1)
	return v, machine
}

// callAsOther is the main function of the process. It runs until it is killed or its output is
// closed.
func callAsOther() error {
	var o other
	if err := json.Unmarshal([]byte(os.Args[1]), &o); err != nil {
		return err
	}
	c := &crowd{member: &member{server: new(server)}, ctx: context.Background(), token: o.Token}
	c.member.Plain = o.Address
	calls := o.grpcCalls(c)
	if o.JSON {
		calls = append(calls, jsonCalls(c)...)
	}
	var machine atomic.Int64
	go func() { exit(probe(o.Probe, &machine)) }()
	out, pause := json.NewEncoder(os.Stdout), time.Tick(otherPause)
	for i := 0; ; i++ {
		<-pause
		ctx, cancel := responseContext()
		start := time.Now()
		err := calls[i%len(calls)](ctx)
		cancel()
		call := otherCall{Took: time.Since(start), Machine: time.Duration(machine.Load())}
		if err != nil {
			call.Err = err.Error()
		} else if i < len(calls) {
			continue // the first calls open the connection
		}
		if err := out.Encode(call); err != nil {
			return err
		}
	}
}

// probe measures the latency that the machine itself adds to a put, by repeatedly sleeping, writing a byte and
// syncing it. It stores the longest time taken in excess of the sleep, in nanoseconds, in the "longest"
// argument.
func probe(name string, longest *atomic.Int64) error {
	const pause = 2 * otherPause
	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|syscall.O_DSYNC, 0o600)
	for first := true; err == nil; first = false {
		start := time.Now()
		time.Sleep(pause)
		if _, err = f.WriteAt([]byte{1}, 0); !first { // the first write allocates a block
			longest.Store(max(longest.Load(), int64(time.Since(start)-pause)))
		}
	}
	return err
}

// grpcCalls returns functions that perform the put, the get and the renewal. Like etcd's client, they retry if
// users or roles changed during the call.
func (o other) grpcCalls(c *crowd) []func(context.Context) error {
	conn := c.dial()
	kv, wait := pb.NewKVClient(conn), grpc.WaitForReady(o.Restarts)
	lease := &renewer{client: pb.NewLeaseClient(conn), wait: wait}
	retried := func(call func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error {
			for {
				err := call(ctx)
				if err == nil || ctx.Err() != nil || !o.Restarts && !errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) {
					return err
				}
			}
		}
	}
	return []func(context.Context) error{
		retried(func(ctx context.Context) error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("other"), Value: []byte("v")}, wait)
			return err
		}),
		retried(func(ctx context.Context) error {
			_, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("other")}, wait)
			return err
		}),
		retried(lease.renew),
	}
}

// renewer renews one lease on one stream. Unlike etcd's client, it reports the end of the stream as an error.
type renewer struct {
	client pb.LeaseClient
	wait   grpc.CallOption
	id     int64                         // 0 until the lease is granted
	stream pb.Lease_LeaseKeepAliveClient // nil before the first renewal and after an error
	cancel context.CancelFunc            // ends the stream
}

func (r *renewer) renew(ctx context.Context) (err error) {
	if r.id == 0 {
		granted, err := r.client.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60}, r.wait)
		if err != nil {
			return err
		}
		r.id = granted.ID
	}
	var streamCtx context.Context
	if r.stream == nil {
		streamCtx, r.cancel = context.WithCancel(context.Background())
	}
	stop := context.AfterFunc(ctx, r.cancel)
	defer stop()
	if r.stream == nil {
		r.stream, err = r.client.LeaseKeepAlive(streamCtx, r.wait)
	}
	if err == nil {
		err = r.exchange()
	}
	if err != nil {
		r.cancel()
		r.stream = nil
	}
	return err
}

func (r *renewer) exchange() error {
	_ = r.stream.Send(&pb.LeaseKeepAliveRequest{ID: r.id}) // Recv returns the reason for a failure
	renewed, err := r.stream.Recv()
	if err == nil && renewed.TTL <= 0 {
		return errors.New("the lease has expired")
	}
	return err
}

// jsonCalls returns a put and a get through the JSON gateway.
func jsonCalls(c *crowd) []func(context.Context) error {
	post := func(path, body string) func(context.Context) error {
		return func(ctx context.Context) error {
			code, err := c.post(ctx, path, strings.NewReader(body))
			if err == nil && code != http.StatusOK {
				err = fmt.Errorf("%s: status %d", path, code)
			}
			return err
		}
	}
	return []func(context.Context) error{
		post("/v3/kv/put", `{"key":"b3RoZXI=","value":"dg=="}`),
		post("/v3/kv/range", `{"key":"b3RoZXI="}`),
	}
}
