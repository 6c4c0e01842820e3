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

// Rule is one entry of the limits file. A limit of 0 is none.
type Rule struct {
	name              string
	match             match
	requests, written int64 // in a second
	watchers, size    int64
	lane              Lane
	hasLane           bool

	use *use // guarded by Controller.mu; passed on to the next rule of this name
}

type use struct {
	requests, written       bucket
	watchers, size, refused int64
}

// match says which requests a rule is for. A zero field matches all.
type match struct {
	user, cn *regexp.Regexp
	address  netip.Prefix
	prefix   string
	text     string // for operators
}

// overlaps reports whether a key with the prefix can be among keys. An empty range counts as its first
// key.
func (m *match) overlaps(keys base.KeyRange) bool {
	if hasPrefix(keys.Key, m.prefix) {
		return true
	}
	// Otherwise the range has to start before the prefix and end after it.
	return string(keys.Key) < m.prefix && (keys.IsFromKey() || m.prefix < string(keys.End))
}

// covers reports whether all keys of a range that overlaps the prefix have the prefix.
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

// bucket is a leaky bucket that holds one second of its rate. An empty one takes any amount, so a
// request that is larger than the rate passes at times.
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

// SetRules puts the result of ParseLimits in force. With an error the rules before stay.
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

// SizedPrefix returns the prefix whose size the rule limits, if it does.
func (r *Rule) SizedPrefix() (prefix []byte, ok bool) { return []byte(r.match.prefix), r.size > 0 }

// SetSize sets the bytes that were counted below the prefix of a rule.
func (c *Controller) SetSize(r *Rule, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r.use.size = bytes
}

// rulesFor returns each rule that is the first to match some key of the range, so that a client
// cannot avoid a rule by widening its range. covered reports whether one of them matches the whole
// range. No rule matches the member itself. dst is an empty slice whose memory is reused.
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

// usualRules is how many rules of one range fit on the stack.
const usualRules = 4

// LaneOf returns the least important lane that any key of the range has. A key has the lane of its
// rule, or else usual.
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

// WriteLane returns the usual lane of a write. Kubernetes elects its leaders with the vital keys.
func WriteLane(key []byte) Lane {
	if hasPrefix(key, "/registry/leases/kube-system/") || hasPrefix(key, "/registry/masterleases/") {
		return Vital
	}
	return Normal
}

// Describe returns the text for a request of a kind. It cuts a long key.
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
	Written  int    // bytes of key and value of a put
	SameSize bool   // the put stores the present value again
}

// charge is what one request takes from one rule.
type charge struct {
	rule           *Rule
	key            []byte // the first
	written, grown int64
}

// sizedPut is a put below a size limit.
type sizedPut struct {
	Op
	charge int // index
}

// Charge counts a request for the rules that match its operations. If it exceeds one, it counts for
// none, and the error is a *Refusal. stored returns the bytes of a key and its value, 0 if there is
// none. It is called without the lock, and only if the rates allow the request.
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

// exceeds returns the limit that has no room for the charge, or "".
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

// Watch counts a new watcher. Call release once when it ends; it is nil if no rule counts the
// watcher. An error is a *Refusal.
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
	r.use.refused++
	return c.refuseLocked(
		c.connLocked(from).client,
		r.lane,
		request,
		0,
		&Refusal{Limit, fmt.Sprintf("limit %+q: %s", r.name, limit)},
		now,
	)
}
