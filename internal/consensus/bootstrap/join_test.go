package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/state/membership"
	"keelson/internal/testing/fakeclock"
)

// running returns a two-member cluster to which a third member has been added.
func running() *fakePeers {
	ms := []membership.Member{
		{ID: 1, PeerURLs: []string{"http://10.0.0.1:1"}, Name: "a", ClientURLs: []string{"http://c:1"}},
		{ID: 1<<64 - 3, PeerURLs: []string{"http://10.0.0.3:1"}, IsLearner: true},
		{ID: 5, PeerURLs: []string{"http://10.0.0.2:1"}, Name: "b"},
	}
	sortByID(ms)
	return &fakePeers{
		cluster: 0x31c6e9f19e0fb0d9, members: map[string][]membership.Member{"http://10.0.0.2:1": ms},
		versions: map[string]string{"http://10.0.0.1:1": "3.7.0"}, downgrade: map[string]bool{},
	}
}

const joining = "--name=c --initial-cluster-state=existing --initial-cluster=c=http://10.0.0.3:1,b=http://10.0.0.2:1,x=http://one:1"

func TestJoin(t *testing.T) {
	d := deps()
	p := running()
	d.Peers, d.Lookup = p, hosts(map[string]string{"one": "10.0.0.1"})
	got, err := Decide(t.Context(), parsed(t, joining), d)
	want := p.members["http://10.0.0.2:1"]
	want[2].Name = "c"
	if err != nil || got.MemberID != 1<<64-3 || got.ClusterID != p.cluster || !got.Joining ||
		!reflect.DeepEqual(got.Members, want) {
		t.Fatalf("Decide = %+v, %v; want a plan to join the members %+v", got, err, want)
	}
	// The others are asked in the order of their URLs; 10.0.0.1 does not know the members.
	if calls := strings.Join(
		p.calls,
		", ",
	); !strings.HasPrefix(
		calls,
		"members http://10.0.0.2:1, version http://10.0.0.1:1, version http://10.0.0.2:1",
	) {
		t.Errorf("unexpected order of requests to peers: %v", calls)
	}
}

func TestJoinRejected(t *testing.T) {
	const shown = "error validating peerURLs {ClusterID:31c6e9f19e0fb0d9 Members:[&{ID:1 RaftAttributes:{PeerURLs:[http://10.0.0.1:1] IsLearner:false} Attributes:{Name:a ClientURLs:[http://c:1]}} " +
		"&{ID:5 RaftAttributes:{PeerURLs:[http://10.0.0.2:1] IsLearner:false} Attributes:{Name:b ClientURLs:[]}} " +
		"&{ID:fffffffffffffffd RaftAttributes:{PeerURLs:[http://10.0.0.3:1] IsLearner:true} Attributes:{Name: ClientURLs:[]}}] RemovedMemberIDs:[]}: "
	for _, row := range []struct {
		name, args string
		change     func(*fakePeers)
		want       string
	}{
		{"count", "--name=c --initial-cluster-state=existing --initial-cluster=c=http://10.0.0.3:1,b=http://10.0.0.2:1",
			nil, shown + "member count is unequal"},
		{"other URL", "--name=c --initial-cluster-state=existing --initial-cluster=c=http://10.0.0.3:1,b=http://10.0.0.2:1,x=http://10.0.0.9:1", nil,
			shown + `PeerURLs: no match found for existing member (1, [http://10.0.0.1:1]), last resolver error (resolved urls: "http://10.0.0.1:1" != "http://10.0.0.3:1")`},
		{"nobody inside", joining, func(p *fakePeers) { p.members["http://10.0.0.2:1"] = nil },
			"cannot fetch cluster info from peer urls: failed to get raft cluster member(s) from the given URLs"},
		{"too new", joining, func(p *fakePeers) { p.versions["http://10.0.0.2:1"] = "3.8.0" },
			"incompatible with current running cluster"},
		{"too old", joining, func(p *fakePeers) { p.versions["http://10.0.0.1:1"] = "2.3.0" },
			"incompatible with current running cluster"},
		{"undecided", joining, func(p *fakePeers) { p.versions["http://10.0.0.1:1"] = "not_decided" },
			"incompatible with current running cluster"},
		{"silent", joining, func(p *fakePeers) { p.versions = nil }, "incompatible with current running cluster"},
		{"downgrading", joining, func(p *fakePeers) { p.downgrade["http://10.0.0.2:1"] = true },
			"incompatible with current running cluster"},
		{"learners", joining, func(p *fakePeers) { p.members["http://10.0.0.2:1"][0].IsLearner = true },
			"membership: too many learner members in cluster"},
	} {
		t.Run(row.name, func(t *testing.T) {
			d := deps()
			p := running()
			if row.change != nil {
				row.change(p)
			}
			d.Peers, d.Lookup = p, hosts(map[string]string{"one": "10.0.0.1"})
			if _, err := Decide(t.Context(), parsed(t, row.args), d); err == nil || err.Error() != row.want {
				t.Errorf("\n got  %v\n want %s", err, row.want)
			}
		})
	}
}

// TestCompatible covers combinations of two other members' versions, with and without a downgrade.
func TestCompatible(t *testing.T) {
	for _, row := range []struct {
		a, b, downgrade string
		want            bool
	}{
		{"3.7.0", "3.7.0", "", true}, {"3.0.0", "", "", true}, {"3.6.0", "not_decided", "false", true},
		{"", "3.5.0", "", true}, {"2.9.9", "3.7.0", "", false}, {"3.7.0", "3.8.0", "", false}, {"3.7.1", "", "", false},
		{"3.4.0", "", "", false}, {"3.5.0", "3.3.0", "", false},
		{"4.0.0", "", "", false}, {"", "", "", false}, {"not_decided", "unknown", "", false}, {"3.7", "3.7.0", "", true},
		{"3.8.0", "3.8.0", "true", true}, {"3.7.0", "", "true", false}, {"3.9.0", "", "true", false},
		{"3.8.0-rc.1+x", "", "true", true},
	} {
		p := &fakePeers{versions: map[string]string{}, downgrade: map[string]bool{}}
		for url, v := range map[string]string{"http://a2:1": row.a, "http://b:1": row.b} {
			if v != "" {
				p.versions[url] = v
			}
		}
		if row.downgrade != "" {
			p.downgrade["http://b:1"] = row.downgrade == "true"
		}
		s := starter{cfg: parsed(t, ""), Deps: deps()}
		s.Peers = p
		ms := []membership.Member{
			{ID: 1, PeerURLs: []string{"http://a1:1", "http://a2:1"}},
			{ID: 2, PeerURLs: []string{"http://b:1"}},
			{ID: 3, PeerURLs: []string{"http://own:1"}},
		}
		if got := s.compatible(t.Context(), ms, 3); got != row.want {
			t.Errorf("compatible(%+v) = %t, want %t", row, got, row.want)
		}
		for _, c := range p.calls {
			if strings.Contains(c, "://own") {
				t.Errorf("the member sent a request to its own URL: %s", c)
			}
		}
	}
}

// TestResolveRetries checks that lookups are retried once a second for thirty seconds, in case the name
// server starts late.
func TestResolveRetries(t *testing.T) {
	for _, row := range []struct {
		failures int
		want     string
	}{
		{0, ""},
		{29, ""},
		{1000, `--initial-cluster has n=http://late:1 but missing from --initial-advertise-peer-urls=http://10.0.0.1:1 (failed to resolve "http://late:1" (lookup late: try again))`},
	} {
		clk := fakeclock.New(time.Unix(1700000000, 0))
		start, tries := clk.Now(), 0
		d := deps()
		d.Clock, d.Logger = clk, zap.NewNop()
		d.Lookup = func(_ context.Context, host string) ([]string, error) {
			tries++
			if tries > row.failures {
				return []string{"10.0.0.1"}, nil
			}
			return nil, fmt.Errorf("lookup %s: try again", host)
		}
		done := make(chan error)
		cfg := parsed(t, "--name=n --initial-cluster=n=http://late:1 --initial-advertise-peer-urls=http://10.0.0.1:1")
		go func() {
			_, err := Decide(t.Context(), cfg, d)
			done <- err
		}()
		var err error
		for waiting := true; waiting; {
			armed := make(chan struct{})
			stop, cancel := context.WithCancel(t.Context())
			go func() {
				if clk.BlockUntilContext(stop, 2) == nil { // the timeout and the pause
					close(armed)
				}
			}()
			select {
			case <-armed:
				clk.Advance(time.Second)
			case err = <-done:
				waiting = false
			}
			cancel()
		}
		got := ""
		if err != nil {
			got = err.Error()
		}
		if passed := clk.Now().Sub(
			start,
		); got != row.want || passed > resolveTimeout ||
			tries != min(row.failures, 30)+1 && row.want == "" {
			t.Errorf("%d failures: got %q after %v and %d attempts, want %q within the timeout",
				row.failures, got, passed, tries, row.want)
		}
	}
}

func TestJoinAdvice(t *testing.T) {
	for _, row := range []struct{ initial, want string }{
		{"c=http://10.0.0.3:1,b=http://10.0.0.2:1",
			"use --initial-cluster=a=http://10.0.0.1:1,b=http://10.0.0.2:1,c=http://10.0.0.3:1"},
		{"c=http://10.0.0.4:1,b=http://10.0.0.2:1", "add this member with etcdctl member add"},
		{"c=http://10.0.0.3:1,x=https://10.0.0.9:1", "--certs-dir"},
		{"c=http://10.0.0.3:1", "use the value that etcdctl member add printed"},
	} {
		d := deps()
		d.Peers = running()
		cfg := parsed(t, "--name=c --initial-cluster-state=existing --initial-cluster="+row.initial)
		_, err := Decide(t.Context(), cfg, d)
		advice, ok := errors.AsType[*errs.Advice](err)
		if !ok || !strings.Contains(advice.Next, row.want) {
			t.Errorf("joining with %s: got %v with the advice %#v, want %q", row.initial, err, advice, row.want)
		}
	}
}
