package sim

import (
	"math/rand/v2"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/consensus/replica"
)

// chaos drops, duplicates and delays raft messages before they reach a connection. TCP does none of this, but raft
// must tolerate it, and etcd's peers drop messages when a queue is full.
type chaos struct {
	mu   sync.Mutex
	rng  *rand.Rand
	drop float64 // fraction of messages to drop
	twin float64
	late float64
	by   time.Duration // the longest delay

	second   int64 // the second of simulated time in which messages are being counted
	sent     int
	storming bool // once set, no more messages are sent

	tamper func(*raftpb.Message) // modifies messages; may be nil

	proposalsToo bool                          // injected bug that also duplicates proposals; set once
	problem      func(format string, a ...any) // set once
	now          func() time.Duration          // time since the start; set once
}

// stormy is the message rate, per second, above which the test reports a message storm. A history with that
// many messages would take too long to run.
const stormy = 100_000

func newChaos(seed uint64, p plant) *chaos {
	return &chaos{rng: rand.New(rand.NewPCG(seed, 2)), proposalsToo: p == proposalsTwice}
}

// count counts n messages toward the current rate, and reports whether they may be sent.
func (c *chaos) count(n int, at time.Duration) bool {
	c.mu.Lock()
	if second := int64(at / time.Second); second != c.second {
		c.second, c.sent = second, 0
	}
	c.sent += n
	begins := c.sent > stormy && !c.storming
	c.storming = c.storming || begins
	ok := !c.storming
	c.mu.Unlock()
	if begins {
		c.problem("a storm: more than %d messages in one second", stormy)
	}
	return ok
}

func (c *chaos) set(drop, twin, late float64, by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.drop, c.twin, c.late, c.by = drop, twin, late, by
}

// wrap is used as the WrapTransport function of app.Outside.
func (c *chaos) wrap(next replica.Transport) replica.Transport { return chaotic{c, next} }

type chaotic struct {
	chaos *chaos
	next  replica.Transport
}

// Send implements replica.Transport.
func (t chaotic) Send(ms []*raftpb.Message) {
	if !t.chaos.count(len(ms), t.chaos.now()) {
		return
	}
	var now []*raftpb.Message
	for _, m := range ms {
		m = t.chaos.tampered(m)
		copies, late := t.chaos.fate()
		if m.GetType() == raftpb.MsgProp && !t.chaos.proposalsToo {
			copies = min(copies, 1) // a duplicated proposal would be applied twice
		}
		for i := range copies {
			if i == 0 && late == 0 {
				now = append(now, m)
				continue
			}
			time.AfterFunc(max(late, time.Millisecond), func() {
				t.next.Send([]*raftpb.Message{m})
				t.next.Flush()
			})
		}
	}
	if len(now) > 0 {
		t.next.Send(now)
	}
}

// Flush implements replica.Transport.
func (t chaotic) Flush() { t.next.Flush() }

// RelieveReaders implements replica.Transport.
func (t chaotic) RelieveReaders() { t.next.RelieveReaders() }

// tampered returns a modified copy of the message. It must copy because m shares its entries with the sender's
// log.
func (c *chaos) tampered(m *raftpb.Message) *raftpb.Message {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tamper == nil {
		return m
	}
	m = proto.CloneOf(m)
	c.tamper(m)
	return m
}

// fate decides how many copies of a message arrive, and with what delay.
func (c *chaos) fate() (copies int, late time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.drop+c.twin+c.late == 0 {
		return 1, 0
	}
	if c.rng.Float64() < c.late {
		late = time.Duration(c.rng.Int64N(int64(c.by)))
	}
	switch p := c.rng.Float64(); {
	case p < c.drop:
		return 0, 0
	case p < c.drop+c.twin:
		return 2, late
	}
	return 1, late
}
