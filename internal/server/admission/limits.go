package admission

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
	"keelson/internal/telemetry/traffic"
)

// Rule is one entry of the limits file. A limit of 0 means unlimited.
type Rule struct {
	name              string
	match             match
	requests, written int64 // per second
	watchers, size    int64
	lane              Lane
	hasLane           bool

	use *use // guarded by Controller.mu; passed on to the next rule of this name
}

type use struct {
	requests, written        bucket
	watchers, size, rejected int64
}

// match selects the requests to which a rule applies. A zero field matches everything.
type match struct {
	user, cn *regexp.Regexp
	address  netip.Prefix
	prefix   string
	text     string // for operators
}

// overlaps reports whether the given range can contain a key that has the prefix. An empty range is treated as its
// first key.
func (m *match) overlaps(keys base.KeyRange) bool {
	if hasPrefix(keys.Key, m.prefix) {
		return true
	}
	// Otherwise the range has to start before the prefix and end after it.
	return string(keys.Key) < m.prefix && (keys.IsFromKey() || m.prefix < string(keys.End))
}

// covers reports whether every key in the range has the prefix. The range must overlap the prefix.
func (m *match) covers(keys base.KeyRange) bool {
	switch {
	case !hasPrefix(keys.Key, m.prefix):
		return false
	case keys.IsSingle() || m.prefix == "":
		return true
	}
	own := base.PrefixRange([]byte(m.prefix))
	return own.IsFromKey() || !keys.IsFromKey() && bytes.Compare(keys.End, own.End) <= 0
}

// fitsClient reports whether the user, the certificate and the address match.
func (m *match) fitsClient(from Origin) bool {
	if !fitsName(m.user, from.User) || !fitsName(m.cn, traffic.CommonName(from.Peer)) {
		return false
	}
	tcp, ok := from.Addr().(*net.TCPAddr)
	return !m.address.IsValid() || ok && m.address.Contains(tcp.AddrPort().Addr().Unmap().WithZone(""))
}

func fitsName(pattern *regexp.Regexp, name string) bool {
	return pattern == nil || name != "" && pattern.MatchString(name)
}

func hasPrefix(key []byte, prefix string) bool {
	return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix
}

// bucket is a leaky bucket that holds one second's worth of its rate. An empty bucket accepts any amount, so
// that a request larger than the rate can still pass occasionally.
type bucket struct {
	level float64
	at    time.Time
}

func (b *bucket) fits(n, rate int64, now time.Time) bool {
	if rate == 0 {
		b.level = 0
	} else if now.After(b.at) {
		b.level, b.at = max(b.level-now.Sub(b.at).Seconds()*float64(rate), 0), now
	}
	return n == 0 || b.level == 0 || b.level+float64(n) <= float64(rate)
}

// SetRules applies the result of ParseLimits. If err is not nil, the previous rules stay in effect.
func (c *Controller) SetRules(rules []*Rule, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.limitsError = safetext.Key([]byte(err.Error()))
		return
	}
	c.limitsError = ""
	for _, old := range c.Rules() {
		if i := slices.IndexFunc(rules, func(r *Rule) bool { return r.name == old.name }); i >= 0 {
			rules[i].use = old.use
			if rules[i].size == 0 || rules[i].match.prefix != old.match.prefix {
				old.use.size = 0
			}
		}
	}
	c.rules.Store(&rules)
}

// Rules returns the rules in force. The slice is read-only.
func (c *Controller) Rules() []*Rule {
	if rules := c.rules.Load(); rules != nil {
		return *rules
	}
	return nil
}

// SizedPrefix returns the rule's prefix and reports whether the rule limits the size of the keys under that prefix.
func (r *Rule) SizedPrefix() (prefix []byte, ok bool) { return []byte(r.match.prefix), r.size > 0 }

// SetSize records the number of bytes that were counted under a rule's prefix.
func (c *Controller) SetSize(r *Rule, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r.use.size = bytes
}

// rulesFor returns each rule that is the first to match some key of the range, so that a client
// cannot avoid a rule by widening its range. The covered result reports whether any of these rules matches the
// whole range. No rule matches the member's own requests. The dst argument is an empty slice whose memory is
// reused.
func (c *Controller) rulesFor(dst []*Rule, from Origin, keys base.KeyRange) (rules []*Rule, covered bool) {
	if from.Addr() == nil {
		return dst, false
	}
	for _, r := range c.Rules() {
		if !r.match.overlaps(keys) || !r.match.fitsClient(from) {
			continue
		}
		shadows := func(earlier *Rule) bool { return strings.HasPrefix(r.match.prefix, earlier.match.prefix) }
		if !slices.ContainsFunc(dst, shadows) {
			dst = append(dst, r)
		}
		if r.match.covers(keys) {
			return dst, true
		}
	}
	return dst, false
}

// usualRules is how many matching rules can be collected for a range without a heap allocation.
const usualRules = 4

// LaneOf returns the lowest-priority lane of any key in the range. A key is in the lane that its rule
// specifies. If no rule specifies a lane, the key is in the lane given by the usual argument.
func (c *Controller) LaneOf(from Origin, keys base.KeyRange, usual Lane) Lane {
	rules, covered := c.rulesFor(make([]*Rule, 0, usualRules), from, keys)
	lane := usual
	if covered {
		lane = Vital
	}
	for _, r := range rules {
		if r.hasLane {
			lane = max(lane, r.lane)
		} else {
			lane = max(lane, usual)
		}
	}
	return lane
}

// WriteLane returns the default lane of a write. The keys that Kubernetes uses for leader election are vital.
func WriteLane(key []byte) Lane {
	if hasPrefix(key, "/registry/leases/kube-system/") || hasPrefix(key, "/registry/masterleases/") {
		return Vital
	}
	return Normal
}

// Describe formats a request's kind and key for operators, truncating a long key.
func Describe(kind string, key []byte) string {
	if len(key) == 0 {
		return kind
	}
	return kind + " " + safetext.Key(key[:min(len(key), 100)])
}

// Op is an operation of a request.
type Op struct {
	Key      []byte
	End      []byte // of a range, as in base.KeyRange
	Written  int    // for a put, the size of the key and value in bytes
	SameSize bool   // the put stores the present value again
}

// charge is how much of one rule's limits a request uses.
type charge struct {
	rule           *Rule
	key            []byte // the first key that matched
	written, grown int64
}

// sizedPut is a put to which a size limit applies.
type sizedPut struct {
	Op
	charge int // index into the request's charges
}

// Charge counts a request against the rules that match its operations. If the request would exceed any of
// these rules, it is not counted at all and Charge returns a *Rejection. The stored function returns the current size
// in bytes of a key and its value, or 0 if the key does not exist. That function is called without the lock,
// and only if the rate limits allow the request.
func (c *Controller) Charge(from Origin, kind string, ops []Op, stored func(key []byte) int, now time.Time) error {
	charges := make([]charge, 0, 4)
	var sized []sizedPut
	rules := make([]*Rule, 0, usualRules)
	for _, op := range ops {
		rules, _ = c.rulesFor(rules[:0], from, base.KeyRange{Key: op.Key, End: op.End})
		for _, r := range rules {
			i := slices.IndexFunc(charges, func(ch charge) bool { return ch.rule == r })
			if i < 0 {
				i, charges = len(charges), append(charges, charge{rule: r, key: op.Key})
			}
			charges[i].written += int64(op.Written)
			if r.size > 0 && op.Written > 0 && !op.SameSize {
				sized = append(sized, sizedPut{op, i})
			}
		}
	}
	if len(charges) == 0 {
		return nil
	}
	if len(sized) > 0 {
		c.mu.Lock()
		err := c.checkLocked(from, kind, charges, now)
		c.mu.Unlock()
		if err != nil {
			return err
		}
	}
	for _, put := range sized {
		charges[put.charge].grown += int64(max(put.Written-stored(put.Key), 0))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkLocked(from, kind, charges, now); err != nil {
		return err
	}
	for _, ch := range charges {
		u := ch.rule.use
		u.requests.level++
		u.written.level += float64(ch.written)
		u.size += ch.grown
	}
	return nil
}

func (c *Controller) checkLocked(from Origin, kind string, charges []charge, now time.Time) error {
	for _, ch := range charges {
		if limit := ch.exceeds(now); limit != "" {
			return c.limitedLocked(from, ch.rule, Describe(kind, ch.key), limit, now)
		}
	}
	return nil
}

// exceeds describes the limit that the charge would exceed, or returns "" if there is none.
func (ch charge) exceeds(now time.Time) string {
	switch r := ch.rule; {
	case ch.grown > 0 && r.use.size+ch.grown > r.size:
		return "size of " + humanize.Bytes(uint64(r.size))
	case !r.use.requests.fits(1, r.requests, now):
		return fmt.Sprintf("%d requests/s", r.requests)
	case !r.use.written.fits(ch.written, r.written, now):
		return humanize.Bytes(uint64(r.written)) + "/s written"
	}
	return ""
}

// Watch counts a new watcher. The caller must call release once when the watcher ends. The release function is nil
// if no rule counts the watcher. A non-nil error is always a *Rejection.
func (c *Controller) Watch(from Origin, keys base.KeyRange, now time.Time) (release func(), err error) {
	matching, _ := c.rulesFor(nil, from, keys)
	rules := slices.DeleteFunc(matching, func(r *Rule) bool { return r.watchers == 0 })
	if len(rules) == 0 {
		return nil, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range rules {
		if r.use.watchers >= r.watchers {
			limit := fmt.Sprintf("%d watchers", r.watchers)
			return nil, c.limitedLocked(from, r, Describe("Watch", keys.Key), limit, now)
		}
	}
	for _, r := range rules {
		r.use.watchers++
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, r := range rules {
			r.use.watchers--
		}
	}, nil
}

func (c *Controller) limitedLocked(from Origin, r *Rule, request, limit string, now time.Time) error {
	r.use.rejected++
	return c.rejectLocked(
		c.connLocked(from).client,
		r.lane,
		request,
		0,
		&Rejection{Limit, fmt.Sprintf("limit %+q: %s", r.name, limit)},
		now,
	)
}
