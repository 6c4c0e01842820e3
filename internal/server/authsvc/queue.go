package authsvc

import (
	"container/list"
	"context"
	"hash/crc32"
	"net"
	"sync"

	"google.golang.org/grpc/peer"

	"keelson/internal/telemetry/traffic"
)

// maxFailed is how many clients, connections and user names are remembered as having failed. At this bound they are
// all forgotten, so each of them can be a newcomer once more.
const maxFailed = 1 << 14

// hashQueue limits how many passwords are hashed at a time, and decides which request goes next. It rejects nothing:
// a request waits until its turn comes or its context ends.
//
// The waiting requests are the leaves of a tree:
//
//	root > client > connection > user name in the request > request
//
// Each node divides its turns among its children, so a sender gains nothing from more requests or names on a
// connection, and takes nothing from other clients by opening more connections.
//
// A node alternates between two orders. One turn goes to its children round-robin, so that no request starves. The
// next goes to the latest newcomer, which is a child that has had no turn since it began to wait and whose last request
// did not fail. Newcomers are favored because an attacker may share a client's address and hold thousands of
// connections. The latest one is chosen because the oldest requests of a long backlog are about to miss their
// deadlines, and serving only those would complete no login at all.
//
// The queue of package admission does not fit here, because it keeps the requests of a connection in order and knows
// nothing of failures.
type hashQueue struct {
	fair bool // if false, requests are served in arrival order

	mu     sync.Mutex
	free   int // number of unused slots; 0 while any request waits
	root   node
	groups map[group]*node    // the inner nodes, each of which has a waiting request below it
	failed map[group]struct{} // the groups whose last request failed
}

// group identifies a client, one of its connections, or a user name on that connection.
type group struct {
	level  int
	client string
	conn   net.Addr // each connection's address is a distinct pointer
	name   uint32   // a checksum, because the sender chooses the length of the name
}

// path lists the groups that a request belongs to, from the client down.
type path [3]group

// pathOf returns the path of a request that concerns the user with the given name. The sender argument is the
// authenticated user who sent the request, if there is one. All requests without an address share one client and
// one connection.
func pathOf(ctx context.Context, sender, name string) path {
	var client string
	var conn net.Addr
	from, ok := peer.FromContext(ctx)
	if ok && from.Addr != nil {
		client, conn = traffic.ClientName(sender, from), from.Addr
	}
	return path{
		{level: 0, client: client},
		{level: 1, client: client, conn: conn},
		{level: 2, client: client, conn: conn, name: crc32.ChecksumIEEE([]byte(name))},
	}
}

// node is a waiting request, or a group of them.
type node struct {
	parent               *node
	inRound, inNewcomers *list.Element // positions in the parent's lists; inNewcomers may be nil

	// For a request.
	started chan struct{} // closed when the request gets a slot

	// For a group.
	group        group
	round        list.List // all children, in the order of their next turns
	newcomers    list.List // the children that are newcomers, in arrival order
	newcomerNext bool
}

func newHashQueue(slots int, fair bool) *hashQueue {
	return &hashQueue{fair: fair, free: slots, groups: map[group]*node{}, failed: map[group]struct{}{}}
}

// do calls hash when the request's turn comes. The hash function reports whether the sender proved its identity. If
// ctx ends first, do returns the context's error without calling hash.
func (q *hashQueue) do(ctx context.Context, p path, hash func() (proved bool)) error {
	if !q.fair {
		p = path{{level: 0}, {level: 1}, {level: 2}}
	}
	request := q.enter(p)
	defer q.leave(request)
	select {
	case <-request.started:
	case <-ctx.Done():
	}
	// Both may have happened, and hashing cannot be interrupted once it has begun.
	if err := ctx.Err(); err != nil {
		return err
	}
	q.record(p, hash())
	return nil
}

// enter adds a request, and starts it if a slot is free.
func (q *hashQueue) enter(p path) *node {
	q.mu.Lock()
	defer q.mu.Unlock()
	parent := &q.root
	for _, g := range p {
		if q.groups[g] == nil {
			_, failed := q.failed[g]
			q.groups[g] = &node{group: g}
			parent.add(q.groups[g], !failed)
		}
		parent = q.groups[g]
	}
	request := &node{started: make(chan struct{})}
	parent.add(request, q.fair)
	q.dispatchLocked()
	return request
}

// leave removes a request that is still waiting, or frees the slot of one that has started.
func (q *hashQueue) leave(request *node) {
	q.mu.Lock()
	defer q.mu.Unlock()
	select {
	case <-request.started:
		q.free++
		q.dispatchLocked()
	default:
		q.removeLocked(request)
	}
}

// record remembers the outcome of a request.
func (q *hashQueue) record(p path, proved bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.failed)+len(p) > maxFailed {
		clear(q.failed)
	}
	for _, g := range p {
		if proved {
			delete(q.failed, g)
		} else {
			q.failed[g] = struct{}{}
		}
	}
}

func (q *hashQueue) dispatchLocked() {
	for q.free > 0 && q.root.round.Len() > 0 {
		n := &q.root
		for n.started == nil {
			n = n.takeTurn()
		}
		q.removeLocked(n)
		q.free--
		close(n.started)
	}
}

// removeLocked removes a request from the tree, along with the groups in which nothing else waits.
func (q *hashQueue) removeLocked(request *node) {
	request.detach()
	for n := request.parent; n != &q.root && n.round.Len() == 0; n = n.parent {
		n.detach()
		delete(q.groups, n.group)
	}
}

func (n *node) add(child *node, newcomer bool) {
	child.parent = n
	child.inRound = n.round.PushBack(child)
	if newcomer {
		child.inNewcomers = n.newcomers.PushBack(child)
	}
}

// takeTurn returns the child whose turn it is, and moves that child to the end of the round.
func (n *node) takeTurn() *node {
	next := n.round.Front()
	if n.newcomerNext && n.newcomers.Len() > 0 {
		next = n.newcomers.Back()
		n.newcomerNext = false
	} else {
		n.newcomerNext = true
	}
	child := next.Value.(*node)
	n.round.MoveToBack(child.inRound)
	child.leaveNewcomers()
	return child
}

func (n *node) leaveNewcomers() {
	if n.inNewcomers != nil {
		n.parent.newcomers.Remove(n.inNewcomers)
		n.inNewcomers = nil
	}
}

func (n *node) detach() {
	n.parent.round.Remove(n.inRound)
	n.leaveNewcomers()
}
