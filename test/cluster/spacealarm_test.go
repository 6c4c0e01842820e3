package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// startAlarmTest skips the test in a regular run, because it has to wait out the delay before an alarm is cleared.
func startAlarmTest(t *testing.T) {
	t.Helper()
	skipIfShort(t)
	if minutes == 0 {
		t.Skip("slow test; run make -C test migration-long")
	}
	t.Parallel()
}

// restartWithQuota kills a member and starts it with another quota.
func (c *cluster) restartWithQuota(m *member, bytes int) {
	c.t.Helper()
	m.kill()
	config, err := os.ReadFile(m.configFile())
	if err == nil {
		rest, _, _ := strings.Cut(string(config), "quota-backend-bytes")
		err = os.WriteFile(m.configFile(), fmt.Appendf(nil, "%squota-backend-bytes: %d\n", rest, bytes), 0o600)
	}
	if err == nil {
		c.start(m)
		cli := c.client(m)
		defer cli.Close()
		err = c.eventually(func(ctx context.Context) error {
			_, err := cli.Get(ctx, "small") // writes fail while the alarm is raised
			return err
		})
	}
	if err != nil {
		c.t.Fatalf("restart %s: %v", m.name, err)
	}
}

// fillQuota overwrites a key until the NOSPACE alarm is raised.
func (c *cluster) fillQuota(cli *clientv3.Client) {
	c.t.Helper()
	err := c.eventually(func(ctx context.Context) error {
		for {
			if _, err := cli.Put(ctx, "big", strings.Repeat("x", 50_000)); err != nil {
				return wantNoSpace(ctx, cli)
			}
		}
	})
	if err != nil {
		c.t.Fatalf("fill the quota: %v", err)
	}
}

func wantNoSpace(ctx context.Context, cli *clientv3.Client) error {
	if _, err := cli.Put(ctx, "small", "1"); !errors.Is(err, rpctypes.ErrNoSpace) {
		return errors.Join(errors.New("a small put did not fail with ErrNoSpace"), err)
	}
	return nil
}

// TestMigrationToHigherQuota checks that the alarm is cleared after the members were restarted with a higher quota,
// although one member is down and the others have not heard from it since.
func TestMigrationToHigherQuota(t *testing.T) {
	startAlarmTest(t)
	c := newCluster(t, seed, defaults())
	c.boot(3)
	ms := c.present()
	for _, m := range ms {
		c.restartWithQuota(m, 2<<20)
	}
	cli := c.client(ms...)
	defer cli.Close()
	c.fillQuota(cli)
	ms[2].kill()
	c.restartWithQuota(ms[0], 8<<20)
	c.restartWithQuota(ms[1], 8<<20)
	err := c.eventually(func(ctx context.Context) error {
		_, err := cli.Put(ctx, "small", "1")
		return err
	})
	if err != nil {
		t.Errorf("put after the quota was raised: %v, want success", err)
	}
}

// TestMigrationKeepsSpaceAlarm checks that an etcd member applies the alarm of a Keelson member, and that the alarm
// stays until it is disarmed.
func TestMigrationKeepsSpaceAlarm(t *testing.T) {
	startAlarmTest(t)
	for _, version := range []string{"3.5", "3.6", "3.7"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			binaries := []string{etcdBinary(t, version), serverBinary, serverBinary}
			s := defaults()
			s.binary = func(number int) string { return binaries[number] }
			c := newCluster(t, seed, s)
			c.boot(3)
			ms := c.present()
			c.restartWithQuota(ms[1], 2<<20)
			etcd, keelson := c.client(ms[0]), c.client(ms[1])
			defer etcd.Close()
			defer keelson.Close()
			c.fillQuota(keelson)
			c.restartWithQuota(ms[1], 8<<20)
			wait(t.Context(), 20*time.Second) // longer than the delay; no event says that an alarm was not cleared
			if err := c.eventually(func(ctx context.Context) error { return wantNoSpace(ctx, etcd) }); err != nil {
				t.Fatalf("before the alarm was disarmed: %v", err)
			}
			err := c.eventually(func(ctx context.Context) error {
				if _, err := etcd.AlarmDisarm(ctx, &clientv3.AlarmMember{}); err != nil {
					return err
				}
				_, err := keelson.Put(ctx, "small", "1")
				return err
			})
			if err != nil {
				t.Errorf("disarm and put: %v, want success", err)
			}
		})
	}
}
