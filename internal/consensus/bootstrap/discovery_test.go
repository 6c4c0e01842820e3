package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/config"
	"keelson/internal/testing/fakeclock"
)

// fakeRegistry is a registry in memory. Watches read it after each change.
type fakeRegistry struct {
	mu       sync.Mutex
	revision int64
	entries  []Registration // by revision
	changed  chan struct{}  // closed at the next change
	watches  int

	failures int // number of initial calls that fail
	cutWatch int // number of watches that end immediately
}

const root = "/_etcd/registry/tok"

func newRegistry(size string, members ...string) *fakeRegistry {
	r := &fakeRegistry{revision: 1, changed: make(chan struct{})}
	if size != "" {
		r.put(root+"/_config/size", size)
	}
	for i, m := range members {
		r.put(fmt.Sprintf("%s/members/%d", root, i+1), m)
	}
	return r
}

func (r *fakeRegistry) put(key, value string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.revision++
	for i := range r.entries {
		if r.entries[i].Key == key {
			r.entries[i].Value = value
			return
		}
	}
	r.entries = append(r.entries, Registration{key, value, r.revision})
	close(r.changed)
	r.changed = make(chan struct{})
}

var errAway = errors.New("the service is away")

func (r *fakeRegistry) fail() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures == 0 {
		return nil
	}
	r.failures--
	return errAway
}

func (r *fakeRegistry) Get(_ context.Context, key string) (string, bool, error) {
	if err := r.fail(); err != nil {
		return "", false, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.entries {
		if e.Key == key {
			return e.Value, true, nil
		}
	}
	return "", false, nil
}

func (r *fakeRegistry) List(_ context.Context, prefix string) ([]Registration, int64, error) {
	if err := r.fail(); err != nil {
		return nil, 0, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.under(prefix, 0), r.revision, nil
}

// under returns the entries in reverse order, as keys are not sorted by revision.
func (r *fakeRegistry) under(prefix string, after int64) (out []Registration) {
	for i := len(r.entries) - 1; i >= 0; i-- {
		if e := r.entries[i]; strings.HasPrefix(e.Key, prefix) && e.CreateRevision > after {
			out = append(out, e)
		}
	}
	return out
}

func (r *fakeRegistry) Put(_ context.Context, key, value string) error {
	if err := r.fail(); err != nil {
		return err
	}
	r.put(key, value)
	return nil
}

func (r *fakeRegistry) Watch(ctx context.Context, prefix string, after int64) <-chan []Registration {
	out := make(chan []Registration)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watches++
	if r.watches <= r.cutWatch {
		close(out)
		return out
	}
	go func() {
		defer close(out)
		for {
			r.mu.Lock()
			batch, changed := r.under(prefix, after), r.changed
			after = r.revision
			r.mu.Unlock()
			if len(batch) > 0 {
				select {
				case out <- batch:
				case <-ctx.Done():
					return
				}
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

func (r *fakeRegistry) Close() error { return nil }

// decideAt runs Decide for a member with a registry.
func decideAt(t *testing.T, r *fakeRegistry, name, url string, c clock.Clock) (Plan, error) {
	t.Helper()
	d := deps()
	if c != nil {
		d.Clock = c
	}
	d.OpenRegistry = func(config.Discovery, *zap.Logger) (Registry, error) { return r, nil }
	return Decide(
		t.Context(),
		parsed(
			t,
			"--name="+name+" --discovery-endpoints=http://h:1 --discovery-token=tok --initial-advertise-peer-urls="+url,
		),
		d,
	)
}

// ownKey returns the key of the member with this URL.
func ownKey(t *testing.T, url string) string {
	t.Helper()
	p, err := Decide(
		t.Context(),
		parsed(t, "--name=x --initial-cluster=x="+url+" --initial-cluster-token=tok --initial-advertise-peer-urls="+url),
		deps(),
	)
	if err != nil {
		t.Fatal(err)
	}
	return root + "/members/" + p.MemberID.String()
}

func TestDiscoveryRejected(t *testing.T) {
	const me = "http://10.0.0.9:1"
	for _, row := range []struct {
		name     string
		registry *fakeRegistry
		want     string
	}{
		{"no size", newRegistry(""), "failed to join discovery cluster (discovery: size key not found)"},
		{"size zero", newRegistry("0"), "failed to join discovery cluster (discovery: size key is bad)"},
		{"size negative", newRegistry("-1"), "failed to join discovery cluster (discovery: size key is bad)"},
		{"size a word", newRegistry("three"), "failed to join discovery cluster (discovery: size key is bad)"},
		{"size huge", newRegistry("99999999999999999999"), "failed to join discovery cluster (discovery: size key is bad)"},
		{"full", newRegistry("2", "a=http://10.0.0.1:1", "b=http://10.0.0.2:1"),
			"failed to join discovery cluster (discovery: cluster is full)"},
		{"more than full", newRegistry("1", "a=http://10.0.0.1:1", "b=http://10.0.0.2:1"),
			"failed to join discovery cluster (discovery: cluster is full)"},
		{"garbage among the members", newRegistry("2", "a=ftp://h"),
			"failed to join discovery cluster (discovery: invalid peer URL)"},
		{"same URL", newRegistry("2", "a=http://10.0.0.9:1"),
			"discovery cluster a=http://10.0.0.9:1,n=http://10.0.0.9:1 has duplicate url"},
	} {
		t.Run(row.name, func(t *testing.T) {
			if _, err := decideAt(t, row.registry, "n", me, nil); err == nil || err.Error() != row.want {
				t.Errorf("\n got  %v\n want %s", err, row.want)
			}
		})
	}
	// Two members with the same name would become one with two URLs.
	_, err := decideAt(t, newRegistry("2", "n=http://10.0.0.1:1"), "n", me, nil)
	if err == nil || !strings.Contains(err.Error(), "names must differ") {
		t.Error(err)
	}
}

// TestDiscoveryLate checks the case in which this member has registered, but others were faster.
func TestDiscoveryLate(t *testing.T) {
	const me = "http://10.0.0.9:1"
	r := newRegistry("2", "a=http://10.0.0.1:1", "b=http://10.0.0.2:1")
	r.put(ownKey(t, me), "n="+me)
	if _, err := decideAt(t, r, "n", me, nil); !errors.Is(err, ErrFullCluster) {
		t.Error(err)
	}
}

// TestDiscoveryAgain checks that a member that was interrupted after registering can restart and is
// still part of the cluster, even if the cluster is already full.
func TestDiscoveryAgain(t *testing.T) {
	const me = "http://10.0.0.9:1"
	r := newRegistry("2")
	r.put(ownKey(t, me), "n="+me)
	r.put(root+"/members/1", " a=http://10.0.0.1:1\n")
	r.put(root+"/members/2", "late=http://10.0.0.2:1")
	r.put(root+"/members/0", "no member")
	p, err := decideAt(t, r, "n", me, nil)
	if err != nil || len(p.Members) != 2 || !p.Discovered {
		t.Fatalf("Decide = %+v, %v; want two discovered members", p, err)
	}
	for _, m := range p.Members {
		if m.Name != "n" && m.Name != "a" {
			t.Errorf("unexpected member %+v; want only n and a", m)
		}
	}
}

// TestDiscoveryRace registers five members for a cluster of three. Three must compute the same plan,
// and the others must be rejected.
func TestDiscoveryRace(t *testing.T) {
	r := newRegistry("3")
	type outcome struct {
		p   Plan
		err error
	}
	outcomes := make(chan outcome)
	for i := range 5 {
		go func() {
			p, err := decideAt(t, r, fmt.Sprintf("m%d", i), fmt.Sprintf("http://10.0.0.%d:1", i+1), nil)
			outcomes <- outcome{p, err}
		}()
	}
	plans, members, full := map[string]bool{}, map[string]bool{}, 0
	for range 5 {
		o := <-outcomes
		switch {
		case errors.Is(o.err, ErrFullCluster):
			full++
		case o.err != nil:
			t.Error(o.err)
		default:
			plans[fmt.Sprint(o.p.ClusterID, o.p.Members)] = true
			members[o.p.MemberID.String()] = true
		}
	}
	if full != 2 || len(plans) != 1 || len(members) != 3 {
		t.Errorf("got %d ErrFullCluster errors, %d distinct plans and %d members; want 2, 1 and 3",
			full, len(plans), len(members))
	}
}

// TestDiscoveryOutage checks that a service that is not reachable is retried after 2, 4, 8 seconds and so on
// up to 256. After a failed watch no member is missed.
func TestDiscoveryOutage(t *testing.T) {
	const me = "http://10.0.0.9:1"
	clk := &countingClock{Clock: fakeclock.New(time.Unix(1700000000, 0))}
	r := newRegistry("1")
	r.failures = 10
	if _, err := decideAt(t, r, "n", me, clk); err != nil {
		t.Fatal(err)
	}
	want := "2s 4s 8s 16s 32s 1m4s 2m8s 4m16s 4m16s 4m16s"
	if got := strings.Trim(fmt.Sprint(clk.pauses), "[]"); got != want {
		t.Errorf("pauses %s, want %s", got, want)
	}

	r = newRegistry("2")
	r.cutWatch = 2
	clk = &countingClock{Clock: fakeclock.New(time.Unix(1700000000, 0))}
	clk.onPause = func() {
		if len(clk.pauses) == 2 {
			r.put(root+"/members/1", "a=http://10.0.0.1:1")
		}
	}
	p, err := decideAt(t, r, "n", me, clk)
	if err != nil || len(p.Members) != 2 || len(clk.pauses) != 2 {
		t.Errorf("got plan %+v, %v after pauses %v; want 2 members after 2 pauses", p, err, clk.pauses)
	}
}

// TestDiscoveryGivesUpWithContext checks that waiting for members ends only with the context.
func TestDiscoveryGivesUpWithContext(t *testing.T) {
	r := newRegistry("2")
	ctx, cancel := context.WithCancel(t.Context())
	d := deps()
	d.OpenRegistry = func(config.Discovery, *zap.Logger) (Registry, error) { return r, nil }
	go func() {
		for { // until the member has registered
			r.mu.Lock()
			n, changed := len(r.entries), r.changed
			r.mu.Unlock()
			if n == 2 {
				cancel()
				return
			}
			<-changed
		}
	}()
	_, err := Decide(ctx, parsed(t, "--discovery-endpoints=http://h:1 --discovery-token=tok"), d)
	if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// countingClock ends every pause immediately and counts the backoff pauses. Request timeouts, which
// are 5 s here, never expire.
type countingClock struct {
	*fakeclock.Clock
	pauses  []time.Duration
	onPause func()
}

func (c *countingClock) NewTimer(d time.Duration) clock.Timer {
	switch d {
	case 5 * time.Second, askNewTimeout, resolveTimeout:
		return c.Clock.NewTimer(d)
	}
	c.pauses = append(c.pauses, d)
	if c.onPause != nil {
		c.onPause()
	}
	return c.Clock.NewTimer(0)
}
