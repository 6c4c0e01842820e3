package embed_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"keelson/embed"
	"keelson/internal/testing/ports"
)

func Example() {
	ctx := context.Background()
	e, err := embed.Start(ctx, "") // in memory
	if err != nil {
		log.Fatal(err)
	}
	defer e.Close()
	client, err := e.Client()
	if err != nil {
		log.Fatal(err)
	}
	if _, err := client.Put(ctx, "greeting", "hello"); err != nil {
		log.Fatal(err)
	}
	resp, err := client.Get(ctx, "greeting")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(resp.Kvs[0].Value))
	// Output: hello
}

// A program that was written for etcd's embed package.
func ExampleStartEtcd() {
	dir, err := os.MkdirTemp("", "embed")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	here, err := url.Parse("http://127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	cfg := embed.NewConfig()
	cfg.Dir = dir
	cfg.LogLevel = "error"
	cfg.ListenClientUrls, cfg.ListenPeerUrls = []url.URL{*here}, []url.URL{*here}
	e, err := embed.StartEtcd(cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer e.Close()
	select {
	case <-e.Server.ReadyNotify():
		fmt.Println("ready")
	case err := <-e.Err():
		log.Fatal(err)
	}
	// Output: ready
}

// TestOnDisk checks that a member on disk keeps its keys across a restart. Its configuration file resembles
// the one that k3s writes.
func TestOnDisk(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "config")
	text := "name: node-1\ndata-dir: " + filepath.Join(dir, "db") + `
listen-client-urls: http://127.0.0.1:0
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:0
initial-advertise-peer-urls: http://127.0.0.1:2380
initial-cluster: node-1=http://127.0.0.1:2380
log-outputs: [/dev/null]
heartbeat-interval: 500
election-timeout: 5000
experimental-watch-progress-notify-interval: 5000000000
`
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		cfg, err := embed.ConfigFromFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if cfg.Name != "node-1" || cfg.TickMs != 500 || cfg.ListenClientUrls[0].Host != "127.0.0.1:0" {
			t.Fatalf("configuration does not match the file: %+v", cfg)
		}
		cfg.QuotaBackendBytes = 100 << 20 // changed after it was read
		e, err := embed.StartEtcd(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer e.Close()
		select {
		case <-e.Server.ReadyNotify():
		case err := <-e.Err():
			t.Fatal(err)
		}
		client, err := e.Client()
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Get(t.Context(), "a")
		if err != nil || len(resp.Kvs) != i {
			t.Fatalf("start %d: Get(a) = %v, %v; want %d keys", i, resp, err, i)
		}
		if _, err := client.Put(t.Context(), "a", "1"); err != nil {
			t.Fatal(err)
		}
		e.Close()
		e.Close()
		<-e.Server.StopNotify()
		if err, open := <-e.Err(); open {
			t.Fatal(err)
		}
	}
}

// TestRemoved checks that a member stops with ErrMemberRemoved when it is removed from its cluster.
func TestRemoved(t *testing.T) {
	first := memberConfig(t, "first")
	e, err := embed.StartEtcd(first)
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	<-e.Server.ReadyNotify()
	client, err := e.Client()
	if err != nil {
		t.Fatal(err)
	}
	second := memberConfig(t, "second")
	second.ClusterState = embed.ClusterStateFlagExisting
	added, err := client.MemberAddAsLearner(t.Context(), []string{second.ListenPeerUrls[0].String()})
	if err != nil {
		t.Fatal(err)
	}
	second.InitialCluster += "," + first.InitialCluster
	e2, err := embed.StartEtcd(second)
	if err != nil {
		t.Fatal(err)
	}
	defer e2.Close()
	<-e2.Server.ReadyNotify()
	if _, err := client.MemberRemove(t.Context(), added.Member.ID); err != nil {
		t.Fatal(err)
	}
	if err := <-e2.Server.ErrNotify(); !errors.Is(err, embed.ErrMemberRemoved) {
		t.Fatal(err)
	}
	<-e2.Server.StopNotify()
}

// memberConfig returns the configuration of an in-memory member whose peer URL uses a free port.
func memberConfig(t *testing.T, name string) *embed.Config {
	c := embed.NewConfig()
	c.Name, c.InMemory, c.LogLevel = name, true, "error"
	c.ListenClientUrls = []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	c.ListenPeerUrls = []url.URL{{Scheme: "http", Host: ports.Address(t)}}
	c.AdvertisePeerUrls = c.ListenPeerUrls
	c.InitialCluster = c.InitialClusterFromName(name)
	return c
}

func TestPeersIsRejected(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etcd.yaml")
	if err := os.WriteFile(file, []byte("peers: http://127.0.0.1:2380\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := embed.ConfigFromFile(file)
	if err == nil {
		err = cfg.Validate()
	}
	if want := "not supported in an embedded member"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("configuration with peers: got error %v, want %q", err, want)
	}
}
