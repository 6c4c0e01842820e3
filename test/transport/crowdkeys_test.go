package transport

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
)

// txnLoads returns loads with small transactions that are expensive.
func txnLoads() []load {
	repeated := func(n int, op *pb.RequestOp) []*pb.RequestOp {
		ops := make([]*pb.RequestOp, n)
		for i := range ops {
			ops[i] = op
		}
		return ops
	}
	one := func(ops ...*pb.RequestOp) func(*crowd) {
		return func(c *crowd) { c.call(c.conn, kvTxn, &pb.TxnRequest{Success: ops}) }
	}
	write := put("written", nil, 0)
	large, many := filled("t/", 20, 1<<20), filled("t/", 100_000, 100)
	all := ranged(everything())
	keys := ranged(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, KeysOnly: true})
	first := ranged(
		&pb.RangeRequest{
			Key:        []byte{0},
			RangeEnd:   []byte{0},
			SortTarget: pb.RangeRequest_VALUE,
			SortOrder:  pb.RangeRequest_DESCEND,
			Limit:      1,
		},
	)
	none := ranged(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, MinModRevision: 1 << 60})

	// compares returns a transaction with n compares over all keys. Each nested transaction holds 60 compares,
	// to stay within the limit.
	compares := func(n int, one *pb.Compare) *pb.TxnRequest {
		one.Key, one.RangeEnd = []byte{0}, []byte{0}
		var some []*pb.Compare
		for range 60 {
			some = append(some, one)
		}
		t := &pb.TxnRequest{Compare: some}
		for range n/60 - 1 {
			t.Success = append(t.Success, nested(&pb.TxnRequest{Compare: some}))
		}
		t.Success = append(t.Success, write)
		return t
	}
	versions := func() *pb.Compare {
		return &pb.Compare{Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}}
	}
	values := &pb.Compare{Target: pb.Compare_VALUE, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Value{}}

	return []load{
		{
			name:  "txn: a put, 127 ranges over 20 MB",
			short: true,
			fill:  large,
			run:   one(append(repeated(127, all), write)...),
		},
		{name: "txn: 128 ranges over 20 MB", short: true, fill: large, run: one(repeated(128, all)...)},
		{name: "txn: 128 ranges over 20 MB, 8 clients", fill: large, run: func(c *crowd) {
			c.repeat(8, func(conn *grpc.ClientConn) { c.call(conn, kvTxn, &pb.TxnRequest{Success: repeated(128, all)}) })
		}},
		{
			name: "txn: a put, 127 lists of 100,000 keys",
			fill: many,
			run:  one(append(repeated(127, keys), write)...),
		},
		{
			name: "txn: a put, 127 times the largest of 20 MB",
			fill: large,
			run:  one(append(repeated(127, first), write)...),
		},
		{
			name: "txn: a put, 127 times the largest of 100,000",
			fill: many,
			run:  one(append(repeated(127, first), write)...),
		},
		{
			name: "txn: a put, 127 ranges that find none of 100,000",
			fill: many,
			run:  one(append(repeated(127, none), write)...),
		},
		{name: "txn: 1,260 compares over 20,000 keys", fill: filled("t/", 20_000, 10), run: func(c *crowd) {
			c.call(c.conn, kvTxn, compares(1260, versions()))
		}},
		{
			name: "txn: 120 compares of values over 20 MB",
			fill: large,
			run:  func(c *crowd) { c.call(c.conn, kvTxn, compares(120, values)) },
		},
		{
			name: "txn: 120 compares of values, 100,000 keys",
			fill: many,
			run:  func(c *crowd) { c.call(c.conn, kvTxn, compares(120, values)) },
		},
		{
			name:     "start after 1,260 compares, 20,000 keys",
			short:    true,
			restarts: true,
			fill: func(c *crowd) error {
				err := c.putMany("t/", 20_000, 10, 0)
				c.call(c.conn, kvTxn, compares(1260, versions()))
				return err
			},
			run: func(c *crowd) {
				if err := c.member.restart(); err != nil {
					c.failure.Store(&err)
				}
				c.hold()
			},
		},
		{name: "txn: 5 times 40,000 puts, nested", run: func(c *crowd) {
			for range 5 {
				n := 0
				next := func() *pb.RequestOp { n++; return put(fmt.Sprint(n), nil, 0) }
				c.call(c.conn, kvTxn, &pb.TxnRequest{Success: tree(next, 40, 40, 25)})
			}
		}},
		{name: "txn: a put, 15,625 ranges over 20 MB, nested", fill: large, run: func(c *crowd) {
			c.call(c.conn, kvTxn, &pb.TxnRequest{Success: append(tree(func() *pb.RequestOp { return all }, 25, 25, 25), write)})
		}},
	}
}

// tree returns operations in nested transactions, with a given number at each level. The sum over
// all levels is limited to 128.
func tree(next func() *pb.RequestOp, level int, deeper ...int) []*pb.RequestOp {
	ops := make([]*pb.RequestOp, level)
	for i := range ops {
		if len(deeper) == 0 {
			ops[i] = next()
		} else {
			ops[i] = nested(&pb.TxnRequest{Success: tree(next, deeper[0], deeper[1:]...)})
		}
	}
	return ops
}

// gzipLoads returns loads with compressed responses.
func gzipLoads() []load {
	packed := grpc.UseCompressor(gzip.Name)
	from, to := below("g/")
	hundred := filled("g/", 100, 1<<20)
	return []load{
		{name: "gzip: delete of 100 MB with prev_kv", short: true, fill: hundred, run: func(c *crowd) {
			c.call(c.conn, kvDelete, &pb.DeleteRangeRequest{Key: from, RangeEnd: to, PrevKv: true}, packed)
		}},
		{name: "delete of 100 MB with prev_kv", fill: hundred, run: func(c *crowd) {
			c.call(c.conn, kvDelete, &pb.DeleteRangeRequest{Key: from, RangeEnd: to, PrevKv: true})
		}},
		{
			name: "gzip: puts with a prev_kv of 1 MB, 4 clients",
			fill: filled("g/", 1, 1<<20),
			run: func(c *crowd) {
				c.repeat(4, func(conn *grpc.ClientConn) {
					c.call(conn, kvPut, &pb.PutRequest{Key: []byte("g/00000000"), IgnoreValue: true, PrevKv: true}, packed)
				})
			},
		},
		{name: "gzip: ranges over 100 MB, 4 clients", fill: hundred, run: func(c *crowd) {
			c.repeat(4, func(conn *grpc.ClientConn) { c.call(conn, kvRange, everything(), packed) })
		}},
		{
			name: "gzip: txns that put and read 20 MB, 4 clients",
			fill: filled("g/", 20, 1<<20),
			run: func(c *crowd) {
				c.repeat(4, func(conn *grpc.ClientConn) {
					c.call(conn, kvTxn, &pb.TxnRequest{Success: []*pb.RequestOp{put("written", nil, 0), ranged(everything())}}, packed)
				})
			},
		},
		{name: "gzip: 50 watchers of puts of 1 MB", run: func(c *crowd) { c.watchPuts(50, 5, true, packed) }},
	}
}

// rangeLoads returns loads that read.
func rangeLoads() []load {
	hundredThousand := filled("r/", 100_000, 100)
	sorted := func(by pb.RangeRequest_SortTarget, limit int64) func(*crowd) {
		return func(c *crowd) {
			c.repeat(8, func(conn *grpc.ClientConn) {
				c.call(
					conn,
					kvRange,
					&pb.RangeRequest{
						Key:        []byte{0},
						RangeEnd:   []byte{0},
						SortTarget: by,
						SortOrder:  pb.RangeRequest_DESCEND,
						Limit:      limit,
					},
				)
			})
		}
	}
	hundredKB := filled("r/", 1, 100<<10)
	// rewrite returns a put with ignore_value: it stores the same value again.
	rewrite := func(prev bool) *pb.PutRequest {
		return &pb.PutRequest{Key: []byte("r/00000000"), IgnoreValue: true, PrevKv: prev}
	}
	storeAgain := func(values int) func(*crowd) {
		return func(c *crowd) {
			var t pb.TxnRequest
			for i := range values {
				t.Success = append(t.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{
					RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "r/%08d", i), IgnoreValue: true}}})
			}
			for range 10 {
				c.call(c.conn, kvTxn, &t)
			}
		}
	}
	atOnce := func(method string, request message) func(*crowd) {
		return func(c *crowd) {
			body := marshal(request)
			flood{connections: 1, rounds: 5000, settings: shut, round: func(w *wire) { w.call(method, body) }}.run(c.attacker)
			c.linger()
		}
	}
	return []load{
		{name: "ranges over 60 MB, 600 unread", fill: filled("r/", 60, 1<<20), run: func(c *crowd) {
			body := marshal(everything())
			flood{connections: 60, rounds: 10, settings: shut, round: func(w *wire) { w.call(kvRange, body) }}.run(c.attacker)
			c.linger()
		}},
		{
			name: "ranges over 100,000 keys by value, 8 clients",
			fill: hundredThousand,
			run:  sorted(pb.RangeRequest_VALUE, 0),
		},
		{
			name: "the largest of 100,000 values, 8 clients",
			fill: hundredThousand,
			run:  sorted(pb.RangeRequest_VALUE, 1),
		},
		{name: "ranges that find none of 100,000, 64 clients", fill: hundredThousand, run: func(c *crowd) {
			c.repeat(64, func(conn *grpc.ClientConn) {
				c.call(conn, kvRange, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, MaxModRevision: 1})
			})
		}},
		{name: "ranges over 100,000 keys, 32 clients", fill: hundredThousand, run: func(c *crowd) {
			c.repeat(32, func(conn *grpc.ClientConn) { c.call(conn, kvRange, everything()) })
		}},
		{
			name: "5,000 puts at once, prev_kv of 100 KB unread",
			fill: hundredKB,
			run:  atOnce(kvPut, rewrite(true)),
		},
		{
			name: "5,000 txns at once, prev_kv of 100 KB unread",
			fill: hundredKB,
			run: atOnce(kvTxn, &pb.TxnRequest{Success: []*pb.RequestOp{
				{Request: &pb.RequestOp_RequestPut{RequestPut: rewrite(true)}}}}),
		},
		{
			name: "5,000 txns at once, a put and 100 KB unread",
			fill: hundredKB,
			run: atOnce(kvTxn, &pb.TxnRequest{Success: []*pb.RequestOp{
				put("written", nil, 0), ranged(&pb.RangeRequest{Key: []byte("r/00000000")})}}),
		},
		{
			name: "5,000 ranges at once, 100 KB unread",
			fill: hundredKB,
			run:  atOnce(kvRange, &pb.RangeRequest{Key: []byte("r/00000000")}),
		},
		{name: "5,000 puts at once store 100 KB again", fill: hundredKB, run: func(c *crowd) {
			parallel(5000, func(int) { c.call(c.conn, kvPut, rewrite(false)) })
		}},
		{name: "txn: 120 values of 1 MB stored again", fill: filled("r/", 120, 1<<20), run: storeAgain(120)},
		{
			name: "txn: 23 values of 1 MB stored again",
			fill: filled("r/", 23, 1<<20),
			run:  storeAgain(23),
		}, // the most that is accepted
		{name: "a value grows to 1 MB, 1,000 clients store it again", fill: hundredKB, run: func(c *crowd) {
			until, grown, other := time.Now().Add(loadTime), text(1<<20), c.dial()
			parallel(1000, func(client int) {
				for n := 1; c.continues(until); n++ {
					if client > 0 {
						c.call(c.conn, kvPut, rewrite(false))
					} else {
						c.call(other, kvPut, &pb.PutRequest{Key: []byte("r/00000000"), Value: grown[:n%2*len(grown)]})
					}
				}
			})
		}},
		{name: "500 keys of 1 MB", minLimit: 1536, run: func(c *crowd) {
			parallel(8, func(client int) {
				key := text(1 << 20)
				for i := range 500 / 8 {
					copy(key, fmt.Sprintf("%d/%d", client, i))
					c.call(c.conn, kvPut, &pb.PutRequest{Key: key})
				}
			})
		}},
		{name: "puts of 1 MB, 16 clients", run: func(c *crowd) {
			value := text(1 << 20)
			c.repeat(16, func(conn *grpc.ClientConn) { c.call(conn, kvPut, &pb.PutRequest{Key: []byte("p"), Value: value}) })
		}},
	}
}

// upkeepLoads returns loads that delete, compact, hash and copy all keys.
func upkeepLoads() []load {
	const keys = 300_000
	many := filled("u/", keys, 10)
	hundred := filled("u/", 100, 1<<20)
	again := func(clients int, method string, request func() message) func(*crowd) {
		return func(c *crowd) {
			c.repeat(clients, func(conn *grpc.ClientConn) { c.call(conn, method, request()) })
		}
	}
	return []load{
		{name: "delete of 300,000 keys", fill: many, run: func(c *crowd) {
			c.call(c.conn, kvDelete, &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		}},
		{name: "delete of 300,000 keys with 100 watchers", fill: many, run: func(c *crowd) {
			for range 100 {
				c.watch(c.dial(), &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}}, true)
			}
			c.call(c.conn, kvDelete, &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
			c.linger()
		}},
		{name: "compaction of 300,000 deleted keys", fill: func(c *crowd) error {
			if err := many(c); err != nil {
				return err
			}
			_, err := c.kv.DeleteRange(c.ctx, &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
			return err
		}, run: func(c *crowd) {
			r, err := c.kv.Range(c.ctx, &pb.RangeRequest{Key: []byte("k")})
			if err != nil {
				c.recordResult(err)
				return
			}
			c.call(c.conn, kvCompact, &pb.CompactionRequest{Revision: r.Header.Revision, Physical: true})
			c.linger()
		}},
		{name: "compactions at each revision, 4 clients", fill: many, run: func(c *crowd) {
			c.repeat(4, func(conn *grpc.ClientConn) {
				if r, err := pb.NewKVClient(conn).Put(c.ctx, &pb.PutRequest{Key: []byte("k")}); err == nil {
					c.call(conn, kvCompact, &pb.CompactionRequest{Revision: r.Header.Revision})
				}
			})
		}},
		{
			name: "HashKV of 300,000 keys, 8 clients",
			fill: many,
			run:  again(8, upkeep+"HashKV", func() message { return &pb.HashKVRequest{} }),
		},
		{
			name: "Hash of 300,000 keys, 8 clients",
			fill: many,
			run:  again(8, upkeep+"Hash", func() message { return &pb.HashRequest{} }),
		},
		{name: "snapshots of 100 MB, 8 clients", fill: hundred, run: func(c *crowd) {
			c.repeat(8, func(conn *grpc.ClientConn) {
				s, err := pb.NewMaintenanceClient(conn).Snapshot(c.ctx, &pb.SnapshotRequest{})
				for err == nil {
					_, err = s.Recv()
				}
				c.ended(err)
			})
		}},
		{name: "snapshots of 100 MB, 100 unread", fill: hundred, run: func(c *crowd) {
			flood{
				connections: 10,
				rounds:      10,
				settings:    shut,
				round:       func(w *wire) { w.call(upkeep+"Snapshot", nil) },
			}.run(
				c.attacker,
			)
			c.linger()
		}},
		{
			name: "Defragment, 4 clients",
			fill: many,
			run:  again(4, upkeep+"Defragment", func() message { return &pb.DefragmentRequest{} }),
		},
		{
			name: "Status, 64 clients",
			run:  again(64, upkeep+"Status", func() message { return &pb.StatusRequest{} }),
		},
		{
			name: "MemberList, 64 clients",
			run:  again(64, members, func() message { return &pb.MemberListRequest{Linearizable: true} }),
		},
		{name: "alarms on and off, 8 clients", run: func(c *crowd) {
			// A CORRUPT alarm would stop the member and a NOSPACE alarm would stop all writes, so this load
			// only lists alarms.
			c.repeat(8, func(conn *grpc.ClientConn) {
				c.call(conn, upkeep+"Alarm", &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE})
			})
		}},
		{name: "200 learners added and removed", run: func(c *crowd) {
			cluster := pb.NewClusterClient(c.conn)
			for port := 1; port <= 200 && c.member.died() == nil; port++ {
				r, err := cluster.MemberAdd(
					c.ctx,
					&pb.MemberAddRequest{PeerURLs: []string{fmt.Sprint("http://127.0.0.1:", port)}, IsLearner: true},
				)
				if err == nil {
					_, err = cluster.MemberRemove(c.ctx, &pb.MemberRemoveRequest{ID: r.Member.ID})
				}
				c.recordResult(err)
			}
		}},
	}
}
