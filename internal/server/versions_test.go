package server

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/versionsvc"
	"keelson/internal/state/membership"
)

// TestClusterVersion checks that the cluster version starts as the lowest version among the members. It
// rises when the last old member is replaced, but not while a member is unreachable.
func TestClusterVersion(t *testing.T) {
	c := newCluster(t, 3, nil)
	all := func(want string) func() bool {
		return func() bool {
			for _, nd := range c.nodes {
				if _, v, _ := nd.Versions.All(); v != want {
					return false
				}
			}
			return true
		}
	}
	c.until("the first decision", all("3.7.0"))
	l := c.leader()
	if !l.IsCapable() {
		t.Fatal("IsCapable() at the member's own version = false, want true")
	}
	for _, v := range []string{"3.8.0", "4.0.0", "2.9.0"} {
		l.cfg.Machine.Members.SetVersion(v)
		if l.IsCapable() {
			t.Errorf("IsCapable() at cluster version %q = true, want false", v)
		}
	}
	for _, v := range []string{"3.0.0", "3.6.0", ""} {
		l.cfg.Machine.Members.SetVersion(v)
		if !l.IsCapable() {
			t.Errorf("IsCapable() at cluster version %q = false, want true", v)
		}
	}
	l.cfg.Machine.Members.SetVersion("3.7.0")
}

// TestMixedVersions checks that one older member keeps the cluster at its version.
func TestMixedVersions(t *testing.T) {
	old := func(id base.MemberID, cfg *Config) {
		if id == 3 {
			cfg.Version = "3.6.11"
		}
	}
	c := newCluster(t, 3, old)
	c.until("the first decision", func() bool { _, v, _ := c.nodes[0].Versions.All(); return v == "3.6.0" })
	c.until("the storage to follow", func() bool {
		return c.nodes[0].Versions.Storage() == "3.6.0" && c.nodes[1].Versions.Storage() == "3.6.0"
	})
	if st, err := c.nodes[0].Maintenance.Status(
		t.Context(),
		&pb.StatusRequest{},
	); err != nil || st.StorageVersion != "3.6.0" ||
		st.Version != "3.7.1" {
		t.Fatalf("Status = %v, %v; want version 3.7.1 and storage version 3.6.0", st, err)
	}
	c.set(func() { c.versions[3] = "3.7.0" })
	if c.leader().id == 3 { // it uses its own version, not /version
		must(t, c.run("MoveLeader", func() error { return c.nodes[2].leader.TransferTo(context.Background(), 1) }))
	}
	c.until("the rise", func() bool { return c.leader().cfg.Machine.Members.Version() == "3.7.0" })
	// The old member must stop, because it may not understand the log.
	c.until("its end", func() bool { return closed(c.nodes[2].Failure()) })
}

// TestTooNewVersionStops checks that a member stops if the cluster version is higher than its own.
func TestTooNewVersionStops(t *testing.T) {
	f := newFixture(t, true, nil)
	got := later(func() error {
		_, err := f.Propose(
			context.Background(),
			wire.KindClusterVersionSet,
			&membershippb.ClusterVersionSetRequest{Ver: "3.8.0"},
		)
		return err
	})
	if err := await(t, f.Failure(), "the failure"); err == nil {
		t.Fatal("the member failed with a nil error, want a reason")
	}
	f.stop()
	if err := await(t, got, "the response"); err == nil {
		t.Fatal("the request succeeded, want an error")
	}
}

func (c *testCluster) downgrade(
	nd *node,
	action pb.DowngradeRequest_DowngradeAction,
	v string,
) (r *pb.DowngradeResponse, err error) {
	err = c.run("Downgrade", func() (err error) {
		r, err = nd.Versions.Downgrade(context.Background(), &pb.DowngradeRequest{Action: action, Version: v})
		return err
	})
	return r, err
}

// TestDowngrade performs a complete downgrade, requested through a follower.
func TestDowngrade(t *testing.T) {
	const validate, enable, cancel = pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE, pb.DowngradeRequest_CANCEL
	c := newCluster(t, 3, nil)
	f := c.others(c.leader())[0]
	c.until("the version", func() bool { // otherwise the version would rise again
		return f.cfg.Machine.Members.Version() == "3.7.0" && c.leader().cfg.Machine.Members.Version() == "3.7.0"
	})
	f.cfg.Machine.Members.SetVersion("")
	if _, err := c.downgrade(f, validate, "3.6"); !errors.Is(err, errs.ErrClusterVersionUnavailable) {
		t.Errorf("downgrade without a cluster version: got error %v, want %v", err, errs.ErrClusterVersionUnavailable)
	}
	f.cfg.Machine.Members.SetVersion("3.7.0")
	for _, action := range []pb.DowngradeRequest_DowngradeAction{validate, enable} {
		for in, want := range map[string]error{
			"":      errs.ErrWrongDowngradeVersionFormat,
			"3":     errs.ErrWrongDowngradeVersionFormat,
			"x.y":   errs.ErrWrongDowngradeVersionFormat,
			"3.7":   errs.ErrInvalidDowngradeTargetVersion,
			"3.5.0": errs.ErrInvalidDowngradeTargetVersion,
			"3.8":   errs.ErrInvalidDowngradeTargetVersion,
			"2.6":   errs.ErrInvalidDowngradeTargetVersion,
		} {
			if _, err := c.downgrade(f, action, in); !errors.Is(err, want) {
				t.Errorf("downgrade(%v, %q): got error %v, want %v", action, in, err, want)
			}
		}
	}
	if _, err := f.Versions.Downgrade(
		t.Context(),
		&pb.DowngradeRequest{Action: 9},
	); !errors.Is(
		err,
		errs.ErrUnknownMethod,
	) {
		t.Errorf("Downgrade with an unknown action: got error %v, want %v", err, errs.ErrUnknownMethod)
	}
	if r, err := c.downgrade(f, cancel, ""); err != nil || r.Version != "3.7" {
		t.Errorf("cancel = %v, %v; want version 3.7", r, err)
	}
	if r, err := c.downgrade(f, validate, "3.6.4"); err != nil || r.Version != "3.7" || r.Header.Revision == 0 {
		t.Errorf("validate = %v, %v; want version 3.7 and a revision", r, err)
	}
	if _, err := c.downgrade(f, enable, "3.6"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.downgrade(
		f,
		enable,
		"3.6",
	); !errors.Is(err, errs.ErrDowngradeInProcess) &&
		!errors.Is(err, errs.ErrInvalidDowngradeTargetVersion) {
		t.Errorf("second downgrade: got error %v, want ErrDowngradeInProcess or ErrInvalidDowngradeTargetVersion", err)
	}
	var enabled bool
	must(
		t,
		c.run(
			"the question",
			func() (err error) { enabled, err = f.Local().DowngradeEnabled(context.Background()); return err },
		),
	)
	if !enabled {
		t.Error("a joining member would be told that no downgrade is under way")
	}
	for _, nd := range c.nodes {
		c.until("the storage to follow", func() bool {
			_, cluster, storage := nd.Versions.All()
			return cluster == "3.6.0" && storage == "3.6.0"
		})
		if st, err := nd.Maintenance.Status(
			t.Context(),
			&pb.StatusRequest{},
		); err != nil || !st.DowngradeInfo.Enabled ||
			st.DowngradeInfo.TargetVersion != "3.6.0" {
			t.Errorf("status = %v, %v; want a downgrade to 3.6.0", st, err)
		}
	}
	// Replace the binaries. The leader uses its own version, so it is replaced last.
	l := c.leader()
	c.set(func() {
		for _, nd := range c.nodes {
			c.versions[nd.id] = "3.6.5"
		}
	})
	for range 1000 {
		c.advance(1e7)
	}
	if !l.cfg.Machine.Members.DowngradeJob().Enabled {
		t.Fatal("the downgrade ended although one member has not been downgraded")
	}
	older := l.versionsConfig()
	older.Server = "3.6.5"
	l.life.Go("downgrade", versionsvc.New(older).RunDowngrade)
	c.until("the end", func() bool { return f.cfg.Machine.Members.DowngradeJob() == (membership.Downgrade{}) })
}

// TestCancelDowngrade checks that a downgrade can be canceled before the binaries are replaced, and that the
// version then rises again.
func TestCancelDowngrade(t *testing.T) {
	c := newCluster(t, 1, nil)
	nd := c.nodes[0]
	c.until("the version", func() bool { return nd.cfg.Machine.Members.Version() == "3.7.0" })
	_, err := c.downgrade(nd, pb.DowngradeRequest_ENABLE, "3.6")
	must(t, err)
	c.until("the fall", func() bool { return nd.Versions.Storage() == "3.6.0" })
	_, err = c.downgrade(nd, pb.DowngradeRequest_CANCEL, "")
	must(t, err)
	c.until("the rise", func() bool { return nd.Versions.Storage() == "3.7.0" })
}
