package transport

import (
	"bytes"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/protobuf/encoding/protowire"
)

// fanOutLoads returns loads in which one client multiplies something large by many streams, calls or
// watchers.
func fanOutLoads() []load {
	from, to := below("f/")
	unreadStreams := func(n int, options ...grpc.CallOption) func(*crowd) {
		return func(c *crowd) {
			conn := c.dial()
			for range n {
				c.watch(conn, &pb.WatchCreateRequest{Key: []byte("w")}, false, options...)
			}
			for range 3 {
				c.call(c.conn, kvPut, &pb.PutRequest{Key: []byte("w"), Value: text(1 << 20)})
			}
			c.linger()
		}
	}
	election := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), "f")
	return []load{
		{name: "5,000 unread watch streams, 3 puts of 1 MB", short: true, run: unreadStreams(5000)},
		{
			name: "gzip: 5,000 unread watch streams, 3 puts of 1 MB",
			run:  unreadStreams(5000, grpc.UseCompressor(gzip.Name)),
		},
		{name: "a delete of 30 MB from history, 200 times unread", short: true, fill: func(c *crowd) error {
			defer c.deleteBelow("f/")
			return filled("f/", 30, 1<<20)(c)
		}, run: func(c *crowd) {
			for range 200 {
				c.watch(c.dial(), &pb.WatchCreateRequest{Key: from, RangeEnd: to, StartRevision: 32, PrevKv: true}, false)
				c.victim.wait(1) // so that they do not read together
			}
		}},
		{
			name: "10,000 overlapping watchers, delete of 40,000 keys",
			fill: filled("f/", 40_000, 10),
			run: func(c *crowd) {
				c.createWatchers(10_000, func(i int) *pb.WatchCreateRequest {
					return &pb.WatchCreateRequest{Key: from, RangeEnd: fmt.Append(to[:2:2], i)}
				})
				c.deleteBelow("f/")
				c.linger()
			},
		},
		{name: "3,000 watchers with keys of 1 MB", run: func(c *crowd) {
			key := text(1 << 20)
			c.createWatchers(3000, func(int) *pb.WatchCreateRequest { return &pb.WatchCreateRequest{Key: key} })
		}},
		{name: "5,000 unread observers, a leader of 1 MB", short: true, run: func(c *crowd) {
			lead := func(size int) { c.call(c.conn, kvPut, &pb.PutRequest{Key: []byte("f/1"), Value: text(size)}) }
			lead(1)
			conn := c.dial()
			for range 2500 {
				s := c.unread(conn, "/v3electionpb.Election/Observe", election)
				if s != nil {
					c.recordResult(s.RecvMsg(nil))
				}
			}
			lead(1 << 20)
			for range 2500 {
				c.unread(conn, "/v3electionpb.Election/Observe", election)
			}
			c.linger()
		}},
		{
			name:  "lease with 30 MB of keys: asked for 500 times, unread",
			short: true,
			fill: func(c *crowd) error {
				err := c.grant(9)
				for i := 0; i < 30 && err == nil; i++ {
					_, err = c.kv.Put(c.ctx, &pb.PutRequest{Key: text(1 << 20), Lease: 9})
				}
				return err
			},
			run: func(c *crowd) {
				conn := c.dial()
				for range 500 {
					c.unread(conn, leaseAsk, marshal(&pb.LeaseTimeToLiveRequest{ID: 9, Keys: true}))
				}
				c.linger()
			},
		},
		{name: "renewals on 1,000 streams, unread", run: func(c *crowd) {
			renewals := bytes.Repeat(framed(marshal(&pb.LeaseKeepAliveRequest{ID: 9})), 2000)
			until := time.Now().Add(2 * loadTime)
			flood{connections: 1, rounds: 1000, reads: true, round: func(w *wire) {
				if time.Now().Before(until) {
					id := w.open(false, grpcFields(leaseRenew)...)
					for range 4 {
						w.to.WriteData(id, false, renewals)
					}
				}
			}}.run(c.attacker)
			c.linger()
		}},
		{name: "10 keys of 1 MB: 1,000 unread lists and streams", fill: func(c *crowd) (err error) {
			for i := 0; i < 10 && err == nil; i++ {
				_, err = c.kv.Put(c.ctx, &pb.PutRequest{Key: append([]byte("f/"), text(1<<20)...)})
			}
			return err
		}, run: func(c *crowd) {
			conn := c.dial()
			for i := range 1000 {
				c.unread(
					conn,
					kvRange+[]string{"", "Stream"}[i%2],
					marshal(&pb.RangeRequest{Key: from, RangeEnd: to, KeysOnly: true}),
				)
			}
			c.linger()
		}},
		{name: "metrics, 8,000 times unread", run: func(c *crowd) {
			flood{connections: 1, rounds: 8000, reads: true, round: func(w *wire) {
				w.open(true, ":method", "GET", ":scheme", "http", ":authority", "a", ":path", "/metrics")
			}}.run(c.attacker)
			c.linger()
		}},
		{name: "txn: one operation repeated 390,000 times", short: true, run: func(c *crowd) {
			op := append(bytes.Repeat([]byte{0x22, 2, 0x0a, 0}, 390_000), marshal(put("k", nil, 0))...)
			request := protowire.AppendBytes(protowire.AppendTag(nil, 2, protowire.BytesType), op)
			c.repeat(4, func(conn *grpc.ClientConn) { c.recordResult(c.send(conn, kvTxn, request)) })
		}},
	}
}

func (c *crowd) deleteBelow(prefix string) {
	from, to := below(prefix)
	c.call(c.conn, kvDelete, &pb.DeleteRangeRequest{Key: from, RangeEnd: to})
}

// unread starts a call with one request, and reads nothing. It returns nil if the call cannot be started.
func (c *crowd) unread(conn *grpc.ClientConn, method string, request []byte) grpc.ClientStream {
	s, err := conn.NewStream(c.ctx, &grpc.StreamDesc{ServerStreams: true}, method, grpc.ForceCodec(discard{}))
	if err == nil {
		err = s.SendMsg(request)
	}
	if err != nil {
		c.failure.Store(&err)
	}
	return s
}

// createWatchers creates n watchers on one stream, and reads nothing after that.
func (c *crowd) createWatchers(n int, request func(i int) *pb.WatchCreateRequest) {
	s, err := pb.NewWatchClient(c.dial()).Watch(c.ctx)
	for i := 0; i < n && err == nil; i++ {
		err = s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request(i)}})
	}
	for i := 0; i < n && err == nil; i++ {
		var r *pb.WatchResponse
		if r, err = s.Recv(); r.GetCanceled() {
			c.wasCut("refused")
		}
	}
	c.ended(err)
}
