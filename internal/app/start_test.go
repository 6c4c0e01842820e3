package app

import (
	"runtime"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
)

// TestTooManyLearners checks that a member refuses to start with more learners than --max-learners allows.
func TestTooManyLearners(t *testing.T) {
	fs := memfs.NewMem()
	m := startMember(t, fs)
	_, err := m.Server.Cluster.MemberAdd(
		t.Context(),
		&pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true},
	)
	must(t, err)
	stopMember(t, m)
	_, err = openMember(fs, Sizes{}, func(c *config.Config) { c.Cluster.MaxLearners = 0 })
	if err == nil || !strings.Contains(err.Error(), "membership: too many learner members in cluster") {
		t.Fatalf("openMember() = %v, want a \"too many learner members\" error", err)
	}
	m = startMember(t, fs) // the failed startup has released its locks
	stopMember(t, m)
}

// TestDefragmentAtStart checks that enough dead space is freed automatically, and the member serves
// meanwhile.
func TestDefragmentAtStart(t *testing.T) {
	fs := memfs.NewMem()
	value := strings.Repeat("v", 64<<10)
	m := startMember(t, fs)
	for range 27 { // stay within the first segment, because a full segment is rewritten in the background
		put(t, m, "k", value)
	}
	rev := put(t, m, "k", value)
	_, err := request{wire.KindCompaction, &pb.CompactionRequest{Revision: rev, Physical: true}}.send(t.Context(), t, m)
	must(t, err)
	before := m.Server.Log().Stats()
	if before.Bytes-before.LiveBytes < 1<<20 {
		t.Fatalf("log stats = %+v, want at least 1 MiB to reclaim", before)
	}
	stopMember(t, m)
	m = startSized(t, fs, Sizes{}, func(c *config.Config) { c.Storage.BootstrapDefragMB = 1 })
	late := time.After(patience)
	for dead := before.Bytes; dead >= 1<<20; {
		select {
		case <-late:
			t.Fatalf("timed out with %d dead bytes not yet reclaimed", dead)
		default:
			runtime.Gosched()
		}
		st := m.Server.Log().Stats()
		dead = st.Bytes - st.LiveBytes
	}
	if got := get(t, m, "k"); len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
		t.Fatal("the key is not what it was")
	}
	stopMember(t, m)
}
