package config

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

const (
	threePeers    = "--peers http://a:2380,http://b:2380,http://c:2380 "
	loopbackPeers = "--peers http://127.0.0.1:1,http://127.0.0.1:2,http://127.0.0.1:3 "
)

func TestParsePeers(t *testing.T) {
	got, err := ParsePeers(" https://C.example:2380/,\nHTTP://b:02380\thttp://[2001:DB8:0::1]:1,\n")
	want := "[http://[2001:db8::1]:1 http://b:2380 https://c.example:2380]"
	if err != nil || fmt.Sprint(got) != want {
		t.Errorf("ParsePeers = %v, %v; want %s", got, err, want)
	}
	for text, want := range map[string]string{
		" \n":                               "no peers",
		"http://a:1,http://b:1":             "1, 3, 5 or 7",
		"http://a:1,https://A:1,http://b:1": "a:1 is listed twice",
		"a:2380":                            "not a peer URL",
		"10.0.0.1:2380":                     "not a peer URL",
		"unix://a:1":                        "not a peer URL",
		"m1=http://a:1":                     "list only the URL, http://a:1",
		"http://a":                          "no valid port",
		"http://a:65536":                    "no valid port",
		"http://a:1/x":                      "has a path",
		"http://u:secret@a:1":               "user name",
		"http://0.0.0.0:1":                  "does not identify a machine",
		"http://[::]:1":                     "does not identify a machine",

		"http://a:1 http://a:2 http://a:3 http://a:4 http://a:5 http://a:6 http://a:7 http://a:8 http://a:9": "9 peers",
	} {
		_, err := ParsePeers(text)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParsePeers(%q): got error %v, want %q", text, err, want)
		}
	}
}

func TestAutopilotFlags(t *testing.T) {
	want := Autopilot{
		Peers: "http://a:1", BootstrapUntil: time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC), RecoverAfter: 3 * time.Minute,
		RecoverMaxAge: 24 * time.Hour, DerivePeerURL: true, DeriveClientURLs: true,
	}
	env := []string{"KEELSON_PEERS=http://a:1", "KEELSON_BOOTSTRAP_UNTIL=2001-02-03T04:05:06Z", "KEELSON_RECOVER_AFTER=3m"}
	file := "peers: http://a:1\nbootstrap-until: 2001-02-03T04:05:06Z\nrecover-after: 180000000000\n"
	for source, c := range map[string]Config{
		"flags":       ok(t, "--peers http://a:1 --bootstrap-until 2001-02-03T04:05:06Z --recover-after 3m", nil, ""),
		"environment": ok(t, "", env, ""),
		"file":        ok(t, "--config-file f", nil, file),
	} {
		if c.Autopilot != want {
			t.Errorf("Autopilot from the %s = %+v, want %+v", source, c.Autopilot, want)
		}
	}
	if a := ok(t, threePeers+"--bootstrap-until always", nil, "").Autopilot; !a.BootstrapAlways {
		t.Errorf("--bootstrap-until always: got %+v, want BootstrapAlways", a)
	}
}

func TestAutopilotRejections(t *testing.T) {
	for args, want := range map[string]string{
		"--bootstrap-until always":                                "--bootstrap-until has no effect without --peers",
		"--recover-after 5m":                                      "--recover-after has no effect without --peers",
		"--recover-max-age 5m":                                    "--recover-max-age has no effect without --peers",
		"--backup-identity k":                                     "--backup-identity has no effect without --peers",
		"--peers file:":                                           "no path",
		"--peers http://a":                                        "--peers: ",
		"--peers http://a:1,http://b:1,http://c:2":                "set --listen-peer-urls",
		"--peers http://a:1,http://b:1,https://c:1":               "set --listen-peer-urls",
		loopbackPeers:                                             "several members on this machine",
		threePeers + "--wal-dir w":                                "from w to default.etcd/member/wal",
		threePeers + "--discovery-srv x":                          "remove the --discovery flags",
		threePeers + "--force-new-cluster":                        "etcdctl cluster recover",
		threePeers + "--max-learners 0":                           "--max-learners must be",
		threePeers + "--recover-after 179s":                       "--recover-after must be",
		threePeers + "--recover-max-age 0":                        "--recover-max-age must be",
		threePeers + "--backup-url file:///b --backup-identity k": "needs --backup-url and --backup-key",
	} {
		_, out := parse(args, nil, "")
		if out.Err == nil || !strings.Contains(out.Err.Error(), want) {
			t.Errorf("parse(%q): got error %v, want %q", args, out.Err, want)
		}
	}
	if _, out := parse(threePeers+"--bootstrap-until tomorrow", nil, ""); out.Code != 2 {
		t.Errorf("--bootstrap-until tomorrow: got %+v, want exit code 2", out)
	}
}

func TestAutopilotKeepsTheDefaultDataDir(t *testing.T) {
	for args, want := range map[string]string{
		"":               "host1 default.etcd",
		"--name m":       "m m.etcd",
		"--name default": "default default.etcd",
		"--data-dir d":   "host1 d",
	} {
		c := ok(t, threePeers+args, nil, "")
		if got := c.Name + " " + c.DataDir; got != want {
			t.Errorf("name and data directory with %q = %s, want %s", args, got, want)
		}
	}
}

func TestAutopilotIgnoresTheInitialCluster(t *testing.T) {
	c, out := parse(threePeers+"--initial-cluster x=http://x:1 --initial-cluster-state existing", nil, "")
	if out.Err != nil || strings.Count(notes(out), "is ignored, because --peers is set") != 2 {
		t.Errorf("got error %v and notes:\n%swant a warning about each flag", out.Err, notes(out))
	}
	got := c.At("http://b:2380").Cluster
	if got.Initial != "host1=http://b:2380" || got.State != StateNew {
		t.Errorf("initial cluster = %q in state %q, want only this member in state new", got.Initial, got.State)
	}
}

func TestAutopilotListeners(t *testing.T) {
	const certs = " --cert-file c --key-file k --peer-cert-file c --peer-key-file k"
	for _, row := range []struct {
		args, file string
		want       string // the peer and client listeners
		open       bool   // whether to expect the warning about the client port
	}{
		{args: threePeers, want: "http://0.0.0.0:2380 http://0.0.0.0:2379", open: true},
		{args: threePeers + "--auth-file a", want: "http://0.0.0.0:2380 http://0.0.0.0:2379"},
		{args: threePeers + "--listen-client-urls http://0.0.0.0:1", want: "http://0.0.0.0:2380 http://0.0.0.0:1"},
		{args: "--peers https://a:7" + certs, want: "https://0.0.0.0:7 https://0.0.0.0:2379"},
		{args: "--peers http://127.0.0.1:7", want: "http://127.0.0.1:7 http://localhost:2379"},
		{args: loopbackPeers + "--listen-peer-urls http://127.0.0.1:2", want: "http://127.0.0.1:2 http://localhost:2379"},
		{args: "--peers file:f", file: "http://a:7\n", want: "http://0.0.0.0:7 http://0.0.0.0:2379", open: true},
		{args: "--peers file:f", file: "garbage", want: "http://0.0.0.0:2380 http://0.0.0.0:2379", open: true},
		{args: "--peers file:missing" + certs, want: "https://0.0.0.0:2380 https://0.0.0.0:2379"},
		{
			args: "--peers file:f" + certs, file: "https://a:1 https://b:2 https://c:3",
			want: "https://0.0.0.0:2380 https://0.0.0.0:2379",
		},
	} {
		c, out := parse(row.args, nil, row.file)
		got := c.Listen.Peer.String() + " " + c.Listen.Client.String()
		if out.Err != nil || got != row.want {
			t.Errorf("listeners with %q and file %q = %s, %v; want %s", row.args, row.file, got, out.Err, row.want)
		}
		if open := strings.Contains(notes(out), "open to the network"); open != row.open {
			t.Errorf("warning about an open port with %q: got %v, want %v", row.args, open, row.open)
		}
		if c.WantsDefaultHost() {
			t.Errorf("WantsDefaultHost with %q = true, want false", row.args)
		}
	}
}

func TestAt(t *testing.T) {
	for _, row := range [][2]string{
		{"", "http://b:2380 http://b:2379"},
		{"--listen-client-urls http://0.0.0.0:1,http://[::]:1,http://127.0.0.1:2,unix://s:1", "http://b:2380 http://b:1"},
		{"--listen-client-urls http://10.0.0.9:1", "http://b:2380 http://10.0.0.9:1"},
		{"--listen-client-urls http://127.0.0.1:2", "http://b:2380 http://127.0.0.1:2"},
		{"--initial-advertise-peer-urls http://p:1 --advertise-client-urls http://q:1", "http://p:1 http://q:1"},
	} {
		args, want := row[0], row[1]
		c := ok(t, threePeers+args, nil, "").At("http://b:2380")
		if got := c.Advertise.Peer.String() + " " + c.Advertise.Client.String(); got != want {
			t.Errorf("advertised URLs with %q = %s, want %s", args, got, want)
		}
	}
}

func TestCertsDirRejectsPlainPeers(t *testing.T) {
	var c Config
	c.TLS.CertsDir = "certs"
	for text, ok := range map[string]bool{"https://a:1": true, "https://a:1,http://b:1,https://c:1": false} {
		if _, err := c.ParsePeers(text); (err == nil) != ok {
			t.Errorf("ParsePeers(%q) with --certs-dir returns %v, want success = %v", text, err, ok)
		}
	}
}

func TestPeersAllowTheDefaultWALDir(t *testing.T) {
	ok(t, threePeers+"--data-dir d --wal-dir ./d/member/wal/", nil, "")
}
