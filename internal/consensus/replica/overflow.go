package replica

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
)

// The peer protocol has no flow control for proposals. An etcd follower forwards as many as its clients send, and
// never sends one again. The leader cannot stop reading them either, because the acknowledgments that would shrink
// its backlog are behind them on the same stream. Proposals that do not fit into memory therefore wait in the Spool:
//
//	Receive --------------------------> inbox --> Replica.forwarded --> raft
//	   \--> Spool --> spool goroutine --/
//
// While the Spool has proposals, new ones follow them, so that none is overtaken. Receive writes to the Spool itself,
// which slows the stream down to the speed of the disk.

// overflow admits forwarded proposals to the inbox, directly or through the Spool.
type overflow struct {
	cfg   *Config
	inbox *inbox
	stop  <-chan struct{} // closed when the replica stops

	// waiting counts the messages that are being written, are in the Spool, or are held by the spool goroutine.
	waiting atomic.Int64
	wake    chan struct{} // wakes the spool goroutine; holds one token

	mu       sync.Mutex
	delayed  []uint64  // members whose proposals were spooled since the last tick, without duplicates
	dropped  int       // messages dropped since the last warning
	warnedAt time.Time // zero before the first warning
}

const (
	maxDelayed          = 64 // far more than a cluster has members
	dropWarningInterval = 10 * time.Second
)

var errNoSpool = errors.New("too many forwarded proposals are waiting")

func newOverflow(cfg *Config, in *inbox, stop <-chan struct{}) *overflow {
	return &overflow{cfg: cfg, inbox: in, stop: stop, wake: make(chan struct{}, 1)}
}

func (o *overflow) stopped() bool {
	select {
	case <-o.stop:
		return true
	default:
		return false
	}
}

// signal wakes the spool goroutine if it has work.
func (o *overflow) signal() {
	if o.waiting.Load() == 0 {
		return
	}
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// receive queues a forwarded proposal in memory or on disk. It returns false if the proposal was dropped.
func (o *overflow) receive(m *pb.Message) bool {
	if o.waiting.Load() == 0 && o.inbox.putMessage(m, o.cfg) {
		return true
	}
	if o.stopped() {
		return false
	}
	if o.cfg.Spool == nil {
		o.drop(errNoSpool)
		return false
	}
	o.waiting.Add(1)
	err := o.cfg.Spool.Put(m)
	if err != nil {
		o.waiting.Add(-1)
		o.drop(err)
		return false
	}
	if o.stopped() { // the spool goroutine may have ended before Put
		o.cfg.Spool.Clear()
		return false
	}
	o.signal()
	o.noteDelayed(m.GetFrom())
	if o.cfg.Hooks.Spooled != nil {
		o.cfg.Hooks.Spooled()
	}
	return true
}

// run is the spool goroutine. It moves proposals from the Spool to the inbox whenever the inbox has capacity.
func (o *overflow) run() {
	defer o.cfg.Spool.Clear()
	var next *pb.Message
	for {
		select {
		case <-o.stop:
			return
		case <-o.wake:
			next = o.unspool(next)
		}
	}
}

// unspool moves proposals to the inbox, beginning with next unless that is nil. It returns the proposal that did not
// fit, or nil if the Spool is empty.
func (o *overflow) unspool(next *pb.Message) *pb.Message {
	for {
		var err error
		if next == nil {
			next, err = o.cfg.Spool.Take()
		}
		if err != nil {
			o.drop(err)
		} else if next == nil || !o.inbox.putMessage(next, o.cfg) {
			return next
		}
		o.inbox.signal()
		next = nil
		o.waiting.Add(-1)
	}
}

func (o *overflow) noteDelayed(from uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.delayed) < maxDelayed && !slices.Contains(o.delayed, from) {
		o.delayed = append(o.delayed, from)
	}
}

// drop counts a message with forwarded proposals that is lost, and logs the reason at most once per
// dropWarningInterval.
func (o *overflow) drop(reason error) {
	if o.cfg.Hooks.Dropped != nil {
		o.cfg.Hooks.Dropped(pb.MsgProp)
	}
	now := o.cfg.Clock.Now()
	o.mu.Lock()
	o.dropped++
	count := o.dropped
	warn := o.warnedAt.IsZero() || now.Sub(o.warnedAt) >= dropWarningInterval
	if warn {
		o.dropped, o.warnedAt = 0, now
	}
	o.mu.Unlock()
	if warn {
		o.cfg.Logger.Warn("dropped writes that other members forwarded, so their clients will time out; "+
			"check this member's disk and its free space, send fewer writes at once, or raise --memory-limit",
			zap.Int("messages-since-last-warning", count), zap.Error(reason))
	}
}

// excuseDelayed tells raft that the members whose proposals are being spooled are active. It runs on each tick. Their
// heartbeat responses are behind those proposals, so a leader with a slow disk would otherwise step down for lack
// of a quorum. This is safe because a response without a context confirms no read and acknowledges no entry. It
// cannot keep a cut-off leader in office for long, because followers stop forwarding to a leader that is silent.
func (r *Replica) excuseDelayed() {
	o := r.overflow
	o.mu.Lock()
	delayed := o.delayed
	o.delayed = nil
	o.mu.Unlock()
	for _, from := range delayed {
		if r.state.IsLeader && from != uint64(r.cfg.ID) {
			r.step(&pb.Message{
				Type: pb.MsgHeartbeatResp.Enum(), Term: proto.Uint64(uint64(r.state.Term)),
				From: proto.Uint64(from), To: proto.Uint64(uint64(r.cfg.ID)),
			})
		}
	}
}
