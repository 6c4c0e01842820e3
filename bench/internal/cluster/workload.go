package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// target selects the members that the clients of a load connect to.
type target int

const (
	leader target = iota
	followers
	all
)

// The kinds of request.
const (
	put = iota
	get
)

type workload struct {
	name    string
	clients int
	to      target
	gets    int // percentage of gets; the other requests are puts
}

var workloads = []workload{
	{"put, 1 client, leader", 1, leader, 0},
	{"put, 64 clients, leader", 64, leader, 0},
	{"put, 1000 clients, leader", 1000, leader, 0},
	{"put, 1000 clients, all members", 1000, all, 0},
	{"linearizable get, 64 clients, leader", 64, leader, 100},
	{"linearizable get, 64 clients, followers", 64, followers, 100},
	{"90 % get, 10 % put, 64 clients, all members", 64, all, 90},
}

// system is a cluster under test.
type system struct {
	name    string
	cluster *proc.Cluster
	o       *options
}

// prefill writes every key once, so that gets find something.
func (s *system) prefill(ctx context.Context) error {
	client, err := proc.Dial(s.cluster.URLs()...)
	if err != nil {
		return err
	}
	defer client.Close()
	const perTxn = 100
	value := s.value()
	for from := 0; from < s.o.keys; from += perTxn {
		var ops []clientv3.Op
		for i := from; i < min(from+perTxn, s.o.keys); i++ {
			ops = append(ops, clientv3.OpPut(key(i), value))
		}
		if _, err := client.Txn(ctx).Then(ops...).Commit(); err != nil {
			return err
		}
	}
	return nil
}

func key(i int) string { return fmt.Sprintf("/registry/bench/%08d", i) }

func (s *system) value() string { return strings.Repeat("v", s.o.size) }

// measure runs a load on the system for one turn.
func (s *system) measure(ctx context.Context, w workload, r *row) error {
	place, _, err := s.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	var to []*proc.Member
	for i, m := range s.cluster.Members {
		if w.to == all || (w.to == leader) == (i == place) {
			to = append(to, m)
		}
	}
	var clients []*clientv3.Client
	for i := range min(w.clients, s.o.conns) {
		c, err := proc.Dial(to[i%len(to)].ClientURL)
		if err != nil {
			return err
		}
		defer c.Close()
		clients = append(clients, c)
	}
	u := usage{cluster: s.cluster, leader: place}
	res, err := load.Closed(ctx, w.clients, warmUp, s.o.turn, s.request(w, clients), u.edge)
	if err != nil {
		return err
	}
	after, _, err := s.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	r.add(res, &u, after != place)
	return nil
}

// warmUp is how long a load runs before measurement begins. On a machine with two cores, 200 ms is enough for
// dozens of round trips of the slowest load.
const warmUp = 200 * time.Millisecond

// request returns the request that the clients of a load repeat.
func (s *system) request(w workload, clients []*clientv3.Client) load.Request {
	value := s.value()
	return func(ctx context.Context, n int) (int, error) {
		// A request that takes this long counts as failed.
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		c := clients[n%len(clients)]
		if rand.IntN(100) < w.gets {
			_, err := c.Get(ctx, key(rand.IntN(s.o.keys)))
			return get, err
		}
		_, err := c.Put(ctx, key(rand.IntN(s.o.keys)), value)
		return put, err
	}
}
