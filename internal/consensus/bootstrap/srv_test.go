package bootstrap

import (
	"net"
	"testing"
)

func TestSRV(t *testing.T) {
	lookup := hosts(
		map[string]string{
			"a.x.org":   "10.0.0.1",
			"b.x.org":   "10.0.0.2 10.1.0.2",
			"c.x.org":   "10.0.0.3",
			"localhost": "127.0.0.1",
		},
	)
	srv := func(target string, port uint16) *net.SRV { return &net.SRV{Target: target, Port: port} }
	const me = "--name=b --discovery-srv=x.org --initial-advertise-peer-urls="
	for _, row := range []struct {
		name, args string
		records    map[string][]*net.SRV
		want       string // the initial cluster, or the error
	}{
		{"by address", me + "http://10.1.0.2:2380",
			map[string][]*net.SRV{"etcd-server": {srv("a.x.org.", 2380), srv("b.x.org.", 2380), srv("c.x.org", 2381)}},
			"0=http://a.x.org:2380,1=http://c.x.org:2381,b=http://b.x.org:2380"},
		{"both schemes, names stay apart", me + "http://b.x.org:2380",
			map[string][]*net.SRV{"etcd-server-ssl": {srv("a.x.org.", 2380)},
				"etcd-server": {srv("b.x.org.", 2380), srv("c.x.org.", 2380)}},
			"0=https://a.x.org:2380,1=http://c.x.org:2380,b=http://b.x.org:2380"},
		{"service name", me + "http://b.x.org:2380 --discovery-srv-name=blue",
			map[string][]*net.SRV{"etcd-server-blue": {srv("b.x.org.", 2380)}},
			"b=http://b.x.org:2380"},
		{"unknown target is left out", me + "http://b.x.org:2380",
			map[string][]*net.SRV{"etcd-server": {srv("nobody.", 2380), srv("b.x.org.", 2380)}},
			"b=http://b.x.org:2380"},
		{"not among them", me + "http://b.x.org:9999",
			map[string][]*net.SRV{"etcd-server": {srv("b.x.org.", 2380)}},
			`cannot find local etcd member "b" in SRV records`},
		{"other scheme", me + "https://b.x.org:2380",
			map[string][]*net.SRV{"etcd-server": {srv("b.x.org.", 2380)}, "etcd-server-ssl": {}},
			"error querying DNS SRV records for _etcd-server-ssl no records\nerror querying DNS SRV records for _etcd-server bootstrap at http://b.x.org:2380 from DNS for etcd-server has scheme mismatch with expected peer https://b.x.org:2380"},
		{"own name unknown", me + "http://nobody:2380",
			map[string][]*net.SRV{"etcd-server": {srv("b.x.org.", 2380)}},
			"error querying DNS SRV records for _etcd-server-ssl lookup nobody: no such host\nerror querying DNS SRV records for _etcd-server lookup nobody: no such host"},
		{"no records", me + "http://b.x.org:2380", nil,
			"error querying DNS SRV records for _etcd-server-ssl lookup _etcd-server-ssl._tcp.x.org: no such host\nerror querying DNS SRV records for _etcd-server lookup _etcd-server._tcp.x.org: no such host"},
	} {
		t.Run(row.name, func(t *testing.T) {
			s := starter{cfg: parsed(t, row.args), Deps: deps()}
			s.Lookup, s.LookupSRV = lookup, records(row.records)
			initial, err := s.initial(t.Context())
			got := initial.String()
			if err != nil {
				got = err.Error()
			}
			if got != row.want {
				t.Errorf("\n got  %s\n want %s", got, row.want)
			}
		})
	}
}

// TestSRVPlan checks that a cluster found in DNS goes through the same checks as --initial-cluster.
func TestSRVPlan(t *testing.T) {
	d := deps()
	d.Lookup = hosts(map[string]string{"a": "10.0.0.1", "b": "10.0.0.2"})
	d.LookupSRV = records(map[string][]*net.SRV{"etcd-server": {{Target: "a.", Port: 1}, {Target: "b.", Port: 1}}})
	p, err := Decide(
		t.Context(),
		parsed(t, "--name=bee --discovery-srv=x.org --initial-advertise-peer-urls=http://10.0.0.2:1"),
		d,
	)
	if err != nil || len(p.Members) != 2 || p.Discovered || p.Joining {
		t.Fatalf("Decide = %+v, %v; want a new cluster of two members", p, err)
	}
	for _, m := range p.Members {
		if (m.ID == p.MemberID) != (m.Name == "bee") || (m.Name == "bee") != (m.PeerURLs[0] == "http://b:1") {
			t.Errorf("member %+v: only the local member should be named bee and have the URL http://b:1", m)
		}
	}
}
