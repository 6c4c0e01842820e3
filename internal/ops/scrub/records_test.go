package scrub

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/state/membership"
	"keelson/internal/storage/revlog"
)

func record(value string) revlog.Record {
	return revlog.Record{Meta: revlog.Meta{Rev: base.Revision{Main: 5}, Key: []byte("k")}, KV: []byte(value)}
}

// TestChoose checks that the checksum decides, and that the majority does if no checksum matches.
func TestChoose(t *testing.T) {
	right, wrong := record("right"), record("wrong")
	for _, c := range []struct {
		name string
		all  []revlog.Record
		sum  uint32
		want string
	}{
		{"checksum", []revlog.Record{wrong, wrong, right}, revlog.Checksum(&right), "right"},
		{"majority", []revlog.Record{wrong, right, right}, 0, "right"},
		{"tie", []revlog.Record{wrong, right}, 0, ""},
		{"one", []revlog.Record{right}, 0, "right"},
		{"none", nil, 0, ""},
	} {
		if got, ok := choose(c.all, c.sum); string(got.KV) != c.want || ok != (c.want != "") {
			t.Errorf("%s: choose returned %q, %v; want %q", c.name, got.KV, ok, c.want)
		}
	}
}

// peers simulates other members that respond after a delay. A delay of 0 means that they never respond.
type peers struct {
	after time.Duration
	asked int
}

func (p *peers) Record(ctx context.Context, _ string, _ base.ClusterID, _ base.Revision) (revlog.Record, error) {
	p.asked++
	if p.after > 0 {
		<-time.After(p.after)
		return record("v"), nil
	}
	<-ctx.Done()
	return revlog.Record{}, ctx.Err()
}

// TestPatience checks that a read waits two seconds for unresponsive members, that later reads then
// fail fast for a while, and that reads of the same record ask only once.
func TestPatience(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &peers{}
		r := NewRecords(clock.Real{}, zap.NewNop())
		damage := &revlog.CorruptError{File: "f"}
		get := func(want error, took time.Duration) {
			t.Helper()
			start := time.Now()
			if _, err := r.Get(base.Revision{Main: 5}, 0, damage); !errors.Is(err, want) || time.Since(start) != took {
				t.Errorf("%v after %v, want %v after %v", err, time.Since(start), want, took)
			}
		}
		get(errNoCopy, 0) // not connected
		others := membership.NewStore(1)
		for _, m := range []membership.Member{{ID: 1}, {ID: 2, PeerURLs: []string{"http://b"}}} {
			others.Apply(pb.ConfChangeAddNode, membership.Change{Member: m})
		}
		r.Connect(&Others{ID: 1, Members: others, Peers: p})
		get(errNoCopy, readPatience)
		get(errNoCopy, 0)
		<-time.After(failureBackoff)
		p.after = time.Second
		get(nil, time.Second)
		get(nil, 0)
		if p.asked != 2 || len(r.take()) != 1 {
			t.Errorf("got %d peer requests, want 2 requests and one report", p.asked)
		}
	})
}
