package standard

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"keelson/bench/internal/floor"
	"keelson/bench/internal/kube"
	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// target says which members receive the requests of a row.
type target int

const (
	leader target = iota
	follower
	allMembers
)

// String returns the word that stands for the target in the name of a row.
func (t target) String() string { return [...]string{"leader", "follower", "all"}[t] }

// pacedInterval is the time between the requests of a paced row. Threads and CPUs go to sleep in between, as they do
// on a real cluster, which makes a request more expensive than one that follows its predecessor at once.
const pacedInterval = 10 * time.Millisecond

// row is one workload.
type row struct {
	name, title string
	clients     int
	at          target
	paced       bool
	floor       floor.Kind // the floor's equivalent of the request, or 0 if it has none
	login       bool       // the clients log in with a password

	// Exactly one of the following is set. Most rows repeat an operation in bursts.
	operation func(context.Context, *session) (load.Operation, error)
	turns     func(context.Context, *session) (turnFunc, error)
	idle      bool

	// long marks a row whose turns last seconds and cause background work that can start much later. It is also charged
	// for the CPU time between its turns, and it reports memory.
	long bool
}

// stage is a set of rows that share their clusters.
type stage struct {
	name     string
	settings func(dir string) (proc.Settings, error) // may be nil
	fill     func(context.Context, *session) error   // may be nil
	rows     []row
}

func (st *stage) keepRows(only *regexp.Regexp) {
	st.rows = slices.DeleteFunc(st.rows, func(r row) bool { return !only.MatchString(r.name) })
}

// kind is a kind of request, from which rows are made.
type kind struct {
	name, title string
	operation   func(context.Context, *session) (load.Operation, error)
	floor       floor.Kind
	login       bool
}

// row returns the row in which a number of clients send the request back to back.
func (k kind) row(clients int, at target) row {
	r := row{
		name:      fmt.Sprintf("%s/%d/%s", k.name, clients, at),
		clients:   clients,
		at:        at,
		operation: k.operation,
		login:     k.login,
	}
	where := [...]string{"at the leader", "at a follower", "at all members"}[at]
	r.title = fmt.Sprintf("%s, %d clients %s", k.title, clients, where)
	if clients == 1 {
		r.title = fmt.Sprintf("%s, 1 client %s", k.title, where)
		r.floor = k.floor
	}
	return r
}

// paced returns the row in which one client pauses between its requests.
func (k kind) paced(at target) row {
	r := k.row(1, at)
	r.name = fmt.Sprintf("%s/paced/%s", k.name, at)
	r.title += ", paced"
	r.paced = true
	return r
}

// stages returns all stages, with their rows in the order of the results page.
func stages() []stage {
	var (
		put      = kind{name: "put", title: "Put", operation: puts, floor: floor.Put}
		get      = kind{name: "get", title: "Get", operation: gets, floor: floor.Get}
		txn      = kind{name: "txn", title: "Transaction", operation: transactions}
		watch    = kind{name: "watch", title: "Put until its event", operation: putsUntilEvent}
		renew    = kind{name: "renew", title: "Lease renewal", operation: renewals}
		mutex    = kind{name: "mutex", title: "Lock by clientv3", operation: mutexLocks}
		lock     = kind{name: "lock", title: "Lock by RPC", operation: rpcLocks}
		tokenPut = kind{name: "token-put", title: "Put with a token", operation: puts, login: true}
		jwtGet   = kind{name: "jwt-get", title: "Get with a JWT", operation: gets, login: true}
	)
	var requests []row
	for _, k := range []kind{put, get} {
		requests = append(requests,
			k.row(1, leader), k.row(1, follower),
			k.paced(leader), k.paced(follower),
			k.row(16, allMembers), k.row(500, allMembers),
		)
	}
	requests = append(requests,
		txn.row(1, follower), txn.row(16, allMembers),
		watch.row(1, follower),
		renew.row(1, leader), renew.row(1, follower), renew.row(100, leader), renew.row(100, follower),
		mutex.row(1, follower), lock.row(1, follower),
	)
	for _, k := range jsonKinds {
		requests = append(requests, k.row(1, follower), k.row(32, follower))
	}
	return []stage{
		{name: "requests", fill: fillKeys, rows: requests},
		{
			name: "token", settings: tokenSettings, fill: fillAndEnableAuth,
			rows: []row{tokenPut.row(1, follower), tokenPut.row(16, allMembers)},
		},
		{
			name: "jwt", settings: jwtSettings, fill: fillAndEnableAuth,
			rows: []row{jwtGet.row(1, follower), jwtGet.row(16, allMembers)},
		},
		{name: "kubernetes", rows: []row{{name: "kubernetes", title: "Kubernetes load", turns: kubernetes, long: true}}},
		{name: "idle", rows: []row{{name: "idle", title: "Idle cluster", idle: true, clients: 64, at: allMembers}}},
	}
}

// kubernetes creates the objects of the Kubernetes load, and returns its turns. The small requests are the
// operations, so their CPU time includes a share of the lists, watches and compactions.
func kubernetes(ctx context.Context, s *session) (turnFunc, error) {
	w, err := kube.Connect(s.members, s.plan.Kubernetes)
	if err != nil {
		return nil, err
	}
	s.onClose(w.Close)
	if err := w.Create(ctx); err != nil {
		return nil, err
	}
	return func(ctx context.Context, took *load.Histogram) error {
		res, err := w.Run(ctx, s.plan.Periods)
		if err != nil {
			return err
		}
		if res.Failures > 0 {
			return fmt.Errorf("%d requests failed", res.Failures)
		}
		took.Merge(&res.Renewals)
		took.Merge(&res.Updates)
		took.Merge(&res.Gets)
		return nil
	}, nil
}
