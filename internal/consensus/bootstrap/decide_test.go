package bootstrap

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"keelson/internal/config"
	"keelson/internal/state/membership"
)

// TestKnownPlan checks that a member without flags has the same IDs as in etcd.
func TestKnownPlan(t *testing.T) {
	p, err := Decide(t.Context(), parsed(t, ""), deps())
	if err != nil || p.MemberID.String() != "8e9e05c52164694d" || p.ClusterID.String() != "cdf818194e3a8c32" ||
		p.Joining ||
		p.Discovered {
		t.Fatalf("Decide = %+v, %v; want etcd's default plan", p, err)
	}
	contexts, err := p.FirstContexts()
	if err != nil || len(contexts) != 1 ||
		string(contexts[0]) != `{"id":10276657743932975437,"peerURLs":["http://localhost:2380"],"name":"default"}` {
		t.Errorf("FirstContexts = %s, %v; want etcd's encoding of the default member", contexts, err)
	}
}

// TestAllDecideAlike checks that all initial members compute the same plan, with members sorted by ID.
func TestAllDecideAlike(t *testing.T) {
	const initial = " --initial-cluster=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,b=http://10.0.1.2:2380,c=http://10.0.0.3:2380"
	var plans []string
	own := map[string]bool{}
	for name, urls := range map[string]string{"a": "http://10.0.0.1:2380",
		"b": "http://10.0.1.2:2380,http://10.0.0.2:2380", "c": "http://10.0.0.3:2380"} {
		p, err := Decide(t.Context(), parsed(t, "--name="+name+" --initial-advertise-peer-urls="+urls+initial), deps())
		if err != nil {
			t.Fatal(err)
		}
		if !slices.IsSortedFunc(p.Members, func(a, b membership.Member) int {
			return strings.Compare(fmt.Sprintf("%020d", a.ID), fmt.Sprintf("%020d", b.ID))
		}) {
			t.Errorf("members are not in order: %v", p.Members)
		}
		contexts, err := p.FirstContexts()
		if err != nil {
			t.Fatal(err)
		}
		plans = append(plans, fmt.Sprintf("%s %s", p.ClusterID, contexts))
		own[p.MemberID.String()] = true
	}
	if len(slices.Compact(plans)) != 1 || len(own) != 3 {
		t.Errorf("want identical plans and 3 distinct member IDs, got:\n%s", strings.Join(plans, "\n"))
	}
}

// TestRejected compares the error texts with etcd 3.7.1's.
func TestRejected(t *testing.T) {
	lookup := hosts(map[string]string{"one": "10.0.0.1", "uno": "10.0.0.9 10.0.0.1", "two": "10.0.0.2", "none": ""})
	for _, row := range []struct{ args, want string }{
		{"--name=n", ""},
		{"--name=n --proxy=on", "--proxy cannot be used without existing data: there is no v2 proxy; " +
			"use `etcd gateway start` or `etcd grpc-proxy start`"},
		{"--name=n --initial-cluster=n=http://one:1 --initial-advertise-peer-urls=http://one:1", ""},
		{"--name=n --initial-cluster=n=http://one:1 --initial-advertise-peer-urls=http://uno:1", ""},
		{"--name=n --initial-cluster=n=http://[::1]:1 --initial-advertise-peer-urls=http://[0:0::1]:1", ""},
		{"--name=n --initial-cluster=n=http://x:1",
			"--initial-cluster has n=http://x:1 but missing from --initial-advertise-peer-urls=http://localhost:2380 (failed to resolve \"http://x:1\" (lookup x: no such host))"},
		{"--name=n --initial-cluster=n=http://none:1",
			"--initial-cluster has n=http://none:1 but missing from --initial-advertise-peer-urls=http://localhost:2380 (failed to resolve \"http://none:1\" (lookup none: no address))"},
		{"--name=jj --initial-cluster=jj=http://127.0.0.1:21481 --initial-advertise-peer-urls=http://127.0.0.1:21480",
			`--initial-cluster has jj=http://127.0.0.1:21481 but missing from --initial-advertise-peer-urls=http://127.0.0.1:21480 (resolved urls: "http://127.0.0.1:21480" != "http://127.0.0.1:21481")`},
		{"--name=jj --initial-cluster=jj=http://127.0.0.1:21480 --initial-advertise-peer-urls=http://127.0.0.1:21480,http://127.0.0.1:21482", `--initial-advertise-peer-urls has http://127.0.0.1:21482 but missing from --initial-cluster=jj=http://127.0.0.1:21480,jj=http://127.0.0.1:21482`},
		{"--name=n --initial-cluster=m=http://one:1", `couldn't find local name "n" in the initial cluster configuration`},
		{"--name=n --initial-cluster=m=http://one:1 --initial-cluster-state=existing",
			`couldn't find local name "n" in the initial cluster configuration`},
		{"--name=jj --initial-cluster=kk=http://127.0.0.1:21480,jj=http://127.0.0.1:21480 --initial-advertise-peer-urls=http://127.0.0.1:21480", "initial cluster jj=http://127.0.0.1:21480,kk=http://127.0.0.1:21480 has duplicate url"},
		{"--name=n --initial-cluster=n=http://one:1,m=http://one:1 --initial-cluster-state=existing",
			"initial cluster m=http://one:1,n=http://one:1 has duplicate url"},
		{"--name=jj --initial-cluster=jj=http://127.0.0.1:21480,kk=foo",
			"error setting up initial cluster: URL scheme must be http, https, unix, or unixs: foo"},
		{"--name=n --initial-cluster=n=http://one:1,m=http://two:1 --initial-cluster-state=existing",
			"cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"},
		{"--name=n --initial-cluster=n=http://one:1 --initial-cluster-state=existing",
			"cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"},
		{"--discovery-endpoints=http://h:1 --discovery-token=t --initial-cluster-state=existing",
			"discovery URL should not be set when joining existing initial cluster"},
		{"--discovery-endpoints=http://h:1 --discovery-token=t", "failed to join discovery cluster (connection refused)"},
		{"--discovery-srv=x.org",
			"error setting up initial cluster: error querying DNS SRV records for _etcd-server-ssl lookup localhost: no such host\nerror querying DNS SRV records for _etcd-server lookup localhost: no such host"},
	} {
		d := deps()
		d.Lookup = lookup
		got := ""
		if _, err := Decide(t.Context(), parsed(t, row.args), d); err != nil {
			got = err.Error()
		}
		if got != row.want {
			t.Errorf("%s\n got  %s\n want %s", row.args, got, row.want)
		}
	}
}

// TestAlreadyBootstrapped checks that a member that lost its data is recognized by the client URLs that
// the other members have for it, and that a member expected by another cluster is recognized by its peer
// URL. Members that do not respond, or know it only from their configuration, do not prevent startup.
func TestAlreadyBootstrapped(t *testing.T) {
	cfg := parsed(
		t,
		"--name=n --initial-cluster=n=http://localhost:2380,m=http://10.0.0.2:1,m=http://10.0.0.2:2,o=http://10.0.0.1:1",
	)
	initial, err := config.ParseInitialCluster(cfg.Cluster.Initial)
	if err != nil {
		t.Fatal(err)
	}
	own := membership.NewID(initial["n"].Strings(), cfg.Cluster.Token, nil)
	founded, err := Decide(t.Context(), cfg, deps())
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		members []membership.Member
		want    string
	}{
		{[]membership.Member{{ID: own, ClientURLs: []string{"http://c"}}},
			fmt.Sprintf("member %s has already been bootstrapped", own)},
		{[]membership.Member{{ID: own}}, ""},
		{[]membership.Member{{ID: own + 1, ClientURLs: []string{"http://c"}}}, ""},
		{[]membership.Member{{ID: own + 1, PeerURLs: []string{"http://localhost:2380"}, ClientURLs: []string{"http://c"}}},
			""}, // an older member, with another token
		{[]membership.Member{{ID: own + 1, PeerURLs: []string{"http://localhost:2380"}}},
			fmt.Sprintf("cluster 7 is running and waits for this member, which would bootstrap cluster %s", founded.ClusterID)},
		{nil, ""},
	} {
		p := &fakePeers{members: map[string][]membership.Member{"http://10.0.0.2:1": row.members}, cluster: 7}
		d := deps()
		d.Peers = p
		got := ""
		if _, err := Decide(t.Context(), cfg, d); err != nil {
			got = err.Error()
		}
		if got != row.want {
			t.Errorf("members %v: decision = %q, want %q", row.members, got, row.want)
		}
		if want := []string{"members http://10.0.0.1:1", "members http://10.0.0.2:1"}; !slices.Equal(p.calls, want) {
			t.Errorf("asked %v, want %v", p.calls, want)
		}
	}
}

func TestDiscoveryErrorIsKnown(t *testing.T) {
	_, err := Decide(t.Context(), parsed(t, "--discovery-endpoints=http://h:1 --discovery-token=t"), deps())
	var known *DiscoveryError
	if !errors.As(err, &known) || !errors.Is(err, errRefused) {
		t.Error(err)
	}
}
