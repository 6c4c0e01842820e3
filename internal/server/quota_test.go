package server

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
)

// TestQuotaOfAnotherMember checks that a member whose quota is exceeded by the writes of another member's
// clients raises the alarm. Then all members reject writes.
func TestQuotaOfAnotherMember(t *testing.T) {
	const small = base.MemberID(2)
	c := newCluster(t, 3, func(id base.MemberID, cfg *Config) {
		if id == small {
			cfg.QuotaBytes = 20 << 10
		}
	})
	nd := c.nodes[0]
	put := func() error {
		return result(c, "a put", later(func() error {
			return nd.put(&pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1000)})
		}))
	}
	for range 30 {
		if err := put(); err != nil && !errors.Is(err, errs.ErrNoSpace) {
			t.Fatalf("put: got error %v, want nil or ErrNoSpace", err)
		}
	}
	c.awaitAlarms("NOSPACE:" + small.String())
	if err := put(); !errors.Is(err, errs.ErrNoSpace) {
		t.Errorf("put with a NOSPACE alarm: got error %v, want %v", err, errs.ErrNoSpace)
	}
}

// TestQuotaAmidCompaction checks that no alarm is raised during a compaction, because there may be space
// afterwards.
func TestQuotaAmidCompaction(t *testing.T) {
	f := newFixture(t, true, func(c *Config) {
		c.QuotaBytes, c.Compaction.Batch, c.Compaction.Pause = 20<<10, 1, time.Hour
	})
	put := func() error { return f.put(&pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1000)}) }
	for range 3 {
		must(t, put())
	}
	var r wire.CompactionRequest
	must(t, r.UnmarshalWire(encoded(t, &pb.CompactionRequest{Revision: f.revision()})))
	fr, err := f.Compact(t.Context(), &r)
	must(t, err)
	fr.Free()
	for range 30 {
		must(t, put())
	}
	f.until(time.Hour, "the end of the compaction", func() bool { return !f.compactor.UnderWay() })
	if err := put(); !errors.Is(err, errs.ErrNoSpace) {
		t.Errorf("put after the compaction: got error %v, want %v", err, errs.ErrNoSpace)
	}
}
