package server

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/autocompact"
	"keelson/internal/server/caller"
	"keelson/internal/state/alarm"
)

// differ writes a key without going through raft. All members get the same key and revision, but the members
// listed as wrong get a different value.
func (c *testCluster) differ(wrong ...base.MemberID) {
	c.t.Helper()
	c.until("all to have applied the same", func() bool {
		revisions := map[int64]bool{}
		for _, nd := range c.all() {
			v := nd.kv.View()
			revisions[v.Revision()] = true
			v.Release()
		}
		return len(revisions) == 1
	})
	for _, nd := range c.all() {
		value := "right"
		if i := slices.Index(wrong, nd.id); i >= 0 {
			value = fmt.Sprintf("wrong %d", i)
		}
		err := result(c, "a write", later(func() error {
			var err error
			aerr := nd.OnApply(c.t.Context(), func() {
				tx := nd.kv.Begin()
				err = tx.Put([]byte("k"), []byte(value), 0)
				tx.End()
				nd.kv.Publish()
			})
			return errors.Join(err, aerr)
		}))
		must(c.t, err)
	}
}

// alarms returns the alarms of a member as sorted "kind:member".
func (nd *node) alarms() string {
	var all []string
	for _, a := range nd.cfg.Machine.Alarms.List(alarm.None) {
		all = append(all, fmt.Sprintf("%s:%s", a.Kind, a.Member))
	}
	return strings.Join(all, " ")
}

func (c *testCluster) put(nd *node, key, value string) {
	c.t.Helper()
	must(
		c.t,
		result(c, "a put", later(func() error { return nd.put(&pb.PutRequest{Key: []byte(key), Value: []byte(value)}) })),
	)
}

func (c *testCluster) compact(nd *node, rev int64) {
	c.t.Helper()
	must(c.t, result(c, "a compaction", later(func() error { return nd.compact(rev) })))
	for _, nd := range c.all() {
		c.until("the hash of the compaction", func() bool {
			hs := nd.kv.CompactionHashes()
			return len(hs) > 0 && hs[len(hs)-1].Revision == rev
		})
	}
}

// awaitAlarms waits until all members have the given alarms.
func (c *testCluster) awaitAlarms(want string) {
	c.t.Helper()
	for _, nd := range c.all() {
		c.until("the alarms "+want, func() bool { return nd.alarms() == want })
	}
}

// TestPeriodicCheckFindsOtherData checks that the leader detects a follower with different data, and that
// there is no alarm while all members have the same data.
func TestPeriodicCheckFindsOtherData(t *testing.T) {
	c := newCluster(t, 3, func(_ base.MemberID, cfg *Config) { cfg.Checks.Interval = time.Minute })
	l := c.leader()
	c.put(l, "a", "1")
	c.differ()
	must(t, result(c, "a check", later(func() error { return l.HashCheck.Compare(t.Context()) })))
	if a := l.alarms(); a != "" {
		t.Fatalf("alarms = %q, want none while the data is equal", a)
	}
	wrong := c.others(l)[0].id
	c.differ(wrong)
	c.advance(time.Minute) // the interval of the check
	c.awaitAlarms("CORRUPT:" + wrong.String())
	c.mustReject(l)
}

// mustReject checks which requests are rejected during a CORRUPT alarm.
func (c *testCluster) mustReject(nd *node) {
	c.t.Helper()
	ctx, key := c.t.Context(), []byte("a")
	free := func(f *wire.Frame, err error) error {
		if err == nil {
			f.Free()
		}
		return err
	}
	stopped := map[string]func() error{
		"put": func() error { return nd.put(&pb.PutRequest{Key: key}) },
		"delete": func() error {
			return free(caller.Whole(nd.write(caller.Blocking(ctx), wire.KindDeleteRange,
				encoded(c.t, &pb.DeleteRangeRequest{Key: key}))))
		},
		"compact": func() error {
			return free(caller.Whole(nd.write(caller.Blocking(ctx), wire.KindCompaction,
				encoded(c.t, &pb.CompactionRequest{Revision: 2}))))
		},
		"txn": func() error {
			return free(caller.Whole(nd.write(caller.Blocking(ctx), wire.KindTxn,
				encoded(c.t, &pb.TxnRequest{Success: []*pb.RequestOp{
					{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}}}))))
		},
		"range through the log": func() error {
			return free(caller.Whole(nd.write(caller.Blocking(ctx), wire.KindRange, encoded(c.t, &pb.RangeRequest{Key: key}))))
		},
		"grant": func() error {
			_, err := nd.leaseGrant(ctx, &wire.LeaseGrantRequest{TTL: 10})
			return err
		},
		"revoke": func() error {
			_, err := nd.leaseRevoke(ctx, &wire.LeaseRevokeRequest{ID: 1})
			return err
		},
	}
	for name, f := range stopped {
		if err := result(c, name, later(f)); !errors.Is(err, errs.ErrCorrupt) {
			c.t.Errorf("%s with a CORRUPT alarm: got error %v, want %v", name, err, errs.ErrCorrupt)
		}
	}
	allowed := map[string]func() error{
		"range": func() error {
			return free(caller.Whole(nd.Reads.Range(caller.Blocking(ctx), &wire.RangeRequest{Key: key})))
		},
		"alarms": func() error {
			_, err := nd.Maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
			return err
		},
		"members": func() error {
			_, err := nd.Cluster.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
			return err
		},
		"hash": func() error {
			_, err := nd.Maintenance.HashKV(ctx, &pb.HashKVRequest{})
			return err
		},
	}
	for name, f := range allowed {
		if err := result(c, name, later(f)); err != nil {
			c.t.Errorf("%s with a CORRUPT alarm: got error %v, want nil", name, err)
		}
	}
}

func encoded(t testing.TB, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	must(t, err)
	return b
}

// TestCompactHashCheck checks that compaction hashes show which member differs from the majority.
// If there is no majority, the alarm does not name a member.
func TestCompactHashCheck(t *testing.T) {
	for _, others := range []int{1, 2} {
		t.Run(fmt.Sprintf("%d differ", others), func(t *testing.T) {
			c := newCluster(t, 3, nil)
			l := c.leader()
			c.put(l, "a", "1")
			c.compact(l, 2)
			check := func() error {
				l.HashCheck.CompareCompactions(t.Context(), 0)
				return nil
			}
			must(t, result(c, "a check", later(check)))
			if a := l.alarms(); a != "" {
				t.Fatalf("alarms = %q, want none while the data is equal", a)
			}
			var wrong []base.MemberID
			for _, nd := range c.others(l)[:others] {
				wrong = append(wrong, nd.id)
			}
			c.differ(wrong...)
			c.compact(l, 3)
			must(t, result(c, "a check", later(check)))
			want := "CORRUPT:" + wrong[0].String()
			if others == 2 {
				want = "CORRUPT:0"
			}
			c.awaitAlarms(want)
		})
	}
}

// TestCompactHashCheckGoesBack checks that a compaction that all members have compared is not compared
// again. It is compared later if a member was not available.
func TestCompactHashCheckGoesBack(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	c.put(l, "a", "1")
	c.compact(l, 2)
	check := func(since int64) (checked int64) {
		must(
			t,
			result(
				c,
				"a check",
				later(func() error { checked = l.HashCheck.CompareCompactions(t.Context(), since); return nil }),
			),
		)
		return checked
	}
	away := c.others(l)[0]
	c.cutOff(away.id, true)
	if got := check(0); got != 0 {
		t.Fatalf("settled revision with a member cut off = %d, want 0", got)
	}
	c.cutOff(away.id, false)
	if got := check(0); got != 2 {
		t.Fatalf("settled %d, want 2", got)
	}
	asked := func() (n int) { c.set(func() { n = c.calls["hash"] }); return n }
	before := asked()
	if got := check(2); got != 2 || asked() != before {
		t.Fatalf("got settled revision %d after %d more requests, want 2 and no more requests", got, asked()-before)
	}
}

// TestInitialCheck checks that a member does not start if another member has different data at the same
// revision. Members that cannot be compared are ignored.
func TestInitialCheck(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	c.put(l, "a", "1")
	late := c.others(l)[0]
	check := func() error {
		return result(c, "a check", later(func() error { return late.HashCheck.AtStart(t.Context()) }))
	}
	c.until("equal revisions", func() bool { return late.revision() == l.revision() })
	must(t, check())

	c.cutOff(late.id, true)
	must(t, check()) // no member responds
	c.cutOff(late.id, false)

	c.differ(late.id)
	err := check()
	if want := late.id.String() + " found data inconsistency with peers"; err == nil || err.Error() != want {
		t.Fatalf("check: got error %v, want %q", err, want)
	}
	// The value that differed is overwritten. The live data is equal.
	c.put(l, "k", "new")
	c.compact(l, 4)
	c.put(l, "k", "newer")
	c.until("equal revisions", func() bool { return late.revision() == l.revision() })
	must(t, check())
	c.differ(late.id)
	if err := check(); err == nil {
		t.Fatal("the compaction has hidden the difference")
	}
}

// TestAutomaticCompaction checks that only the leader starts compactions, and that all members carry them out.
func TestAutomaticCompaction(t *testing.T) {
	c := newCluster(t, 3, func(_ base.MemberID, cfg *Config) { cfg.Retention = autocompact.Policy{Revisions: 2} })
	l := c.leader()
	for i := range 5 {
		c.put(l, "a", fmt.Sprint(i))
	}
	c.until("a compaction by itself", func() bool {
		c.advance(time.Minute)
		for _, nd := range c.all() {
			v := nd.kv.View()
			compacted := v.CompactRevision()
			v.Release()
			if compacted != 4 {
				return false
			}
		}
		return true
	})
}
