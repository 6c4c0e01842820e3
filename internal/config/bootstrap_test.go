package config

import "testing"

func TestUseDefaultHost(t *testing.T) {
	for _, row := range []struct {
		args                  string
		wants                 bool
		peer, client, initial string
	}{
		{"", false, DefaultPeerURL, DefaultClientURL, "default=http://localhost:2380"},
		{
			"--listen-peer-urls=http://0.0.0.0:99", true, "http://10.0.0.7:99", DefaultClientURL,
			"default=http://localhost:2380",
		},
		{
			"--name=n --listen-peer-urls=http://0.0.0.0:99", true, "http://10.0.0.7:99", DefaultClientURL,
			"n=http://10.0.0.7:99",
		},
		{"--listen-client-urls=http://0.0.0.0:98 --advertise-client-urls=http://localhost:2379", true, DefaultPeerURL, "http://10.0.0.7:98", "default=http://localhost:2380"},
		{"--listen-client-urls=http://0.0.0.0:98 --advertise-client-urls=http://h:1", false, DefaultPeerURL, "http://h:1", "default=http://localhost:2380"},
	} {
		c := ok(t, row.args, nil, "")
		if c.WantsDefaultHost() != row.wants {
			t.Errorf("%s: wants %v", row.args, c.WantsDefaultHost())
		}
		d := c.UseDefaultHost("10.0.0.7")
		if d.Advertise.Peer.String() != row.peer || d.Advertise.Client.String() != row.client ||
			d.Cluster.Initial != row.initial {
			t.Errorf("%s: got peer URLs %s, client URLs %s, initial cluster %s; want %+v",
				row.args, d.Advertise.Peer, d.Advertise.Client, d.Cluster.Initial, row)
		}
	}
}

func TestArchAndSubCommands(t *testing.T) {
	if _, ok := CheckArch("amd64", nil); !ok {
		t.Error("CheckArch(\"amd64\") = false, want true")
	}
	if line, ok := CheckArch(
		"riscv64",
		nil,
	); ok ||
		line != "etcd on unsupported platform without ETCD_UNSUPPORTED_ARCH=riscv64 set\n" {
		t.Errorf("CheckArch(\"riscv64\") = %q, %v; want the unsupported platform message and false", line, ok)
	}
	if line, ok := CheckArch("riscv64", []string{"ETCD_UNSUPPORTED_ARCH=riscv64"}); !ok || line == "" {
		t.Errorf("CheckArch(\"riscv64\") with ETCD_UNSUPPORTED_ARCH set = %q, %v; want a warning and true", line, ok)
	}
	for _, word := range []string{"gateway", "grpc-proxy"} {
		if !SubCommand([]string{word, "start"}) {
			t.Errorf("SubCommand(%q) = false, want true", word)
		}
	}
	if SubCommand([]string{"--name", "gateway"}) {
		t.Error("SubCommand(--name gateway) = true, want false because only the first argument counts")
	}
}

// FuzzConfigFile checks that no file makes the parser panic, and that every rejection gives a reason.
func FuzzConfigFile(f *testing.F) {
	for _, s := range []string{
		"name: x", "{", "client-transport-security: 5", "log-outputs: [[]]", "a: &a [*a]",
		"listen-peer-urls: [1]", "feature-gates: 3", "- 1",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, file string) {
		if file == "" {
			return
		}
		c, out := parse("--config-file=f", nil, file)
		if out.Err == nil && !out.Done && c.DataDir == "" {
			t.Error("parse accepted a configuration without a data directory")
		}
		if out.Done && out.Stderr == "" {
			t.Error("parsing ended the program without a message on stderr")
		}
	})
}
