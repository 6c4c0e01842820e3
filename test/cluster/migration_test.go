package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// etcdVariables names the environment variable that holds the path of each supported etcd release.
var etcdVariables = map[string]string{
	"3.5": "KEELSON_ETCD35_BIN",
	"3.6": "KEELSON_ETCD36_BIN",
	"3.7": "KEELSON_ETCD_BIN",
}

// etcdBinary returns the path of an etcd release. It skips the test if that release is not available.
func etcdBinary(t *testing.T, version string) string {
	t.Helper()
	variable := etcdVariables[version]
	name := os.Getenv(variable)
	if name == "" {
		t.Skipf("this test needs etcd %s: set %s, or run `make test-all`", version, variable)
	}
	path, err := exec.LookPath(name)
	if err != nil {
		t.Fatalf("looking up the program for %s: %v", variable, err)
	}
	return path
}

// TestMigration moves a cluster from each etcd release to Keelson and back under load, in a random
// order and with random faults between the steps. Besides the checks of every history, it requires
// that no member exits unless it was told to, and that no lease ends before its last granted TTL.
func TestMigration(t *testing.T) {
	skipIfShort(t)
	for _, test := range []struct {
		name, version string
		// With a short log, members catch up from snapshots. With a long log, a new member replays every entry
		// since the cluster was bootstrapped, including entries written by an older etcd.
		shortLog bool
	}{
		{"3.5-long-log", "3.5", false},
		{"3.5", "3.5", true},
		{"3.6", "3.6", true},
		{"3.7", "3.7", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			original := etcdBinary(t, test.version)
			newest := etcdBinary(t, "3.7")
			playAll(t, []history{{
				name:    "migration",
				members: 3,
				set: func(s *settings) {
					if test.shortLog {
						shortLog(s)
					}
					s.binary = func(int) string { return original }
					s.quickReconfig = true
				},
				load: func(l *load) {
					*l = load{workers: 3, leaseHolders: 12, think: 120 * time.Millisecond}
				},
				nemesis: func(_ context.Context, c *cluster) { c.must(c.migrate(original, newest)) },
			}})
		})
	}
}

// migrate starts a migration from the original etcd release and abandons it, then completes a migration, and
// finally rolls back to the newest etcd release. The first rollback starts while an original member remains,
// because that member holds the cluster version down. Once the last original member is gone, the cluster
// version rises and only the newest etcd can join.
func (c *cluster) migrate(original, newest string) error {
	phases := []struct {
		from, to string
		members  int
	}{
		{original, serverBinary, 2},
		{serverBinary, original, 2},
		{original, serverBinary, 3},
		{serverBinary, newest, 3},
	}
	for _, phase := range phases {
		c.note("moving %d members from %s to %s", phase.members, phase.from, phase.to)
		for moved := range phase.members {
			if moved == 1 {
				if err := c.handOver(phase.from, phase.to); err != nil {
					return err
				}
			}
			if err := c.migrateOne(phase.from, phase.to); err != nil {
				return err
			}
		}
	}
	return nil
}

// migrateOne moves one random member from one binary to another, and then disturbs the cluster.
func (c *cluster) migrateOne(from, to string) error {
	candidates := c.running(from)
	m := candidates[c.rng.IntN(len(candidates))]
	move := c.replaceWithFaults
	// Keelson starts on etcd's data directory, but etcd cannot start on Keelson's.
	if to == serverBinary && c.rng.IntN(3) > 0 {
		move = c.restartAs
	}
	if err := move(m, to); err != nil {
		return err
	}
	for range 2 {
		if err := c.disturb(); err != nil {
			return err
		}
	}
	if err := c.compareHashes(); err != nil {
		return fmt.Errorf("comparing the members' hashes: %w", err)
	}
	return nil
}

// handOver makes a member that runs the first binary the leader while the leases age, and restarts that member
// gracefully. It then makes a member that runs the second binary the leader while the leases are renewed.
// Random faults alone follow each other too quickly to expose the state that one kind of leader leaves behind
// for the other.
func (c *cluster) handOver(from, to string) error {
	const calm = 3 * time.Second
	leader := c.running(from)[0]
	if err := c.makeLeader(leader); err != nil {
		return err
	}
	wait(context.Background(), calm)
	if err := c.shutDown(leader); err != nil {
		return err
	}
	c.start(leader)
	if err := c.makeLeader(c.running(to)[0]); err != nil {
		return err
	}
	wait(context.Background(), calm)
	return c.awaitAllServing()
}

// running returns the current members that run the given binary.
func (c *cluster) running(binary string) []*member {
	return slices.DeleteFunc(c.present(), func(m *member) bool { return m.binary != binary })
}

// restartAs stops a member, gracefully or not, and starts the given binary on its data directory.
func (c *cluster) restartAs(m *member, binary string) error {
	if c.rng.IntN(2) == 0 {
		c.note("kill %s", m.name)
		m.kill()
	} else if err := c.shutDown(m); err != nil {
		return err
	}
	wait(context.Background(), c.millis(1, 1000))
	m.setBinary(binary)
	c.note("start %s as %s", m.name, binary)
	c.start(m)
	return c.awaitAllServing()
}

// shutDown stops a member gracefully and waits for it to exit.
func (c *cluster) shutDown(m *member) error {
	c.note("stop %s", m.name)
	m.terminate()
	select {
	case <-m.ended():
		return nil
	case <-time.After(patience):
		return fmt.Errorf("%s still runs %v after SIGTERM\n%s", m.name, patience, m.logTail(3000))
	}
}

// replaceWithFaults adds a member that runs the given binary, disturbs the larger cluster half of the
// time, and removes the old member.
func (c *cluster) replaceWithFaults(old *member, binary string) error {
	if err := c.grow(binary); err != nil {
		return err
	}
	if c.rng.IntN(2) == 0 {
		if err := c.disturb(); err != nil {
			return err
		}
	}
	if err := c.remove(old); err != nil {
		return err
	}
	return c.awaitAllServing()
}

// disturb injects one random fault of a kind that occurs during migrations, and waits until every member
// serves again. It neither pauses nor isolates members, because a paused or isolated etcd leader can renew a
// lease that its successor revokes, which would hide a bug in Keelson.
func (c *cluster) disturb() error {
	ctx := context.Background()
	var err error
	switch c.rng.IntN(6) {
	case 0, 1:
		m := c.victim(ctx)
		err = c.restartAs(m, m.binary)
	case 2:
		err = c.fallBehind(c.victim(ctx))
	default:
		err = c.passLeadership()
	}
	if err != nil {
		return err
	}
	return c.awaitAllServing()
}

// fallBehind keeps a member down until it needs a snapshot, if the cluster has a short log.
func (c *cluster) fallBehind(m *member) error {
	if err := c.shutDown(m); err != nil {
		return err
	}
	c.fillLog(context.Background(), c.presentBut(m))
	c.note("start %s", m.name)
	c.start(m)
	return nil
}

// passLeadership makes another member the leader, preferably one that runs a different binary.
func (c *cluster) passLeadership() error {
	var leader *member
	err := c.eventually(func(ctx context.Context) error {
		leader = c.leader(ctx)
		if leader == nil {
			return rpctypes.ErrNoLeader
		}
		return nil
	})
	if err != nil {
		return err
	}
	candidates := slices.DeleteFunc(c.present(), func(m *member) bool { return m.binary == leader.binary })
	if len(candidates) == 0 {
		candidates = c.presentBut(leader)
	}
	return c.makeLeader(candidates[c.rng.IntN(len(candidates))])
}

// awaitAllServing waits until a write succeeds through every member. It also fails if a member has exited.
func (c *cluster) awaitAllServing() error {
	for _, m := range c.present() {
		err := c.awaitServing(m)
		if err != nil {
			return errors.Join(fmt.Errorf("%s (%s) does not serve: %w", m.name, m.binary, err), c.unexpectedExits())
		}
	}
	return c.unexpectedExits()
}

// unexpectedExits reports the current members whose process has exited.
func (c *cluster) unexpectedExits() error {
	var errs []error
	for _, m := range c.present() {
		state := m.exitState()
		if state != nil {
			errs = append(errs, fmt.Errorf("%s (%s) exited by itself: %v\n%s", m.name, m.binary, state, m.logTail(3000)))
		}
	}
	return errors.Join(errs...)
}
