package etcdutl

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
	"keelson/internal/telemetry/usage"
	"keelson/internal/testing/adopttest"
)

// TestDu checks that a snapshot and the member restored from it report the same keys.
func TestDu(t *testing.T) {
	file := snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20})
	dir, _ := restored(t, file)
	for _, c := range []struct{ name, want string }{
		{file, "LIVE  HISTORY  VERSIONS  KEY\n33 B        -         1  key10\n33 B        -         1  key11\n\nrevision 21, history since the first revision\n"},
		{dir, "LIVE  HISTORY  VERSIONS  KEY\n29 B        -         1  key10\n29 B        -         1  key11\n\nrevision 21, history since the first revision\n"},
	} {
		if rc, stdout, stderr := onDisk(vfs.OS{}, "du", c.name, "key1", "--keys", "-n", "2"); rc != 0 || stdout != c.want {
			t.Errorf("du: exit code %d, output:\n%s%s\nwant 0 and:\n%s", rc, stdout, stderr, c.want)
		}
	}
	if rc, stdout, stderr := onDisk(vfs.OS{}, "du", file, "--sort", "x"); rc != exitArguments || stdout != "" {
		t.Errorf("du --sort x: exit code %d, stdout %q, stderr %q; want a usage error", rc, stdout, stderr)
	}
}

// TestDuLikeServer checks that the sizes read from files equal those that the server reports.
func TestDuLikeServer(t *testing.T) {
	disk := memfs.NewMem()
	must(t, disk.MkdirAll("log"))
	log, err := revlog.Create(revlog.Options{FS: disk, Dir: "log", SegmentBytes: 4096, Inline: true})
	must(t, err)
	defer log.Close()
	s, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(t, err)
	defer s.Close()
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		key := fmt.Appendf(nil, "%d/%d", r.IntN(5), r.IntN(10))
		tx := s.Begin()
		if r.IntN(4) == 0 {
			_, err = tx.Delete(key)
		} else {
			err = tx.Put(key, make([]byte, r.IntN(99)), 0)
		}
		must(t, err)
		tx.End()
		s.Publish()
	}
	v := s.View()
	defer v.Release()
	ask := &keelsonv1.UsageRequest{}
	var want, got keelsonv1.UsageResponse
	tally := usage.New(ask)
	must(t, v.Sizes(t.Context(), base.PrefixRange(nil), func(key []byte, k mvcc.KeySizes) {
		tally.Add(key, usage.Sizes{Live: k.Live, History: k.History, Versions: k.Records})
	}))
	tally.Fill(&want)
	must(t, history{walk: func(yield func(revlog.Record) error) error {
		return v.Records(func(r revlog.Record) bool { return yield(r) == nil })
	}}.usage(ask, &got))
	if len(got.Groups) != 5 || !proto.Equal(&got, &want) {
		t.Errorf("usage = %v, want %v with 5 groups", &got, &want)
	}
}
