package etcdctl

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// interruptible returns a context that is canceled by the first SIGINT or SIGTERM, and a channel that is
// closed at the same time.
func (c *ctl) interruptible() (context.Context, <-chan struct{}, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	interrupted := make(chan struct{})
	signals := c.Interrupts()
	go func() { // ends with the command
		select {
		case <-signals:
			close(interrupted)
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, interrupted, cancel
}

// showHeld prints the key of a lock or an election, in the same format as the get command.
func (c *ctl) showHeld(ctx context.Context, client *clientv3.Client, key, lost string) error {
	resp, err := client.Get(ctx, key)
	if err != nil {
		return err
	}
	if len(resp.Kvs) == 0 {
		return failf(exitError, "%s", lost)
	}
	return c.out.print(getResult{resp: (*pb.RangeResponse)(resp)})
}
