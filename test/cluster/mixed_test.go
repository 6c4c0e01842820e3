package cluster

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/testing/consistency"
)

// replaceAndBack returns a nemesis that replaces all members with members that run the first binary, and then
// with members that run the second.
func replaceAndBack(first, second string) func(context.Context, *cluster) {
	return func(_ context.Context, c *cluster) {
		c.must(c.rollBinaries(first))
		c.must(c.rollBinaries(second))
	}
}

// rollBinaries replaces the members, one at a time, with members that run the given binary. After each step it
// makes the newest member the leader, so that this member sends the snapshot to the next new member, and it
// compares the hashes of all members.
func (c *cluster) rollBinaries(binary string) error {
	for _, old := range c.present() {
		if err := c.replace(old, binary); err != nil {
			return err
		}
		if err := c.leadNewest(); err != nil {
			return err
		}
		if err := c.compareHashes(); err != nil {
			return err
		}
	}
	return nil
}

// leadNewest makes the newest member the leader.
func (c *cluster) leadNewest() error {
	ms := c.present()
	return c.makeLeader(ms[len(ms)-1])
}

// makeLeader transfers the leadership to the given member, retrying until it leads.
func (c *cluster) makeLeader(to *member) error {
	err := c.eventually(func(ctx context.Context) error {
		l := c.leader(ctx)
		switch {
		case l == nil:
			return fmt.Errorf("there is no leader")
		case l == to:
			return nil
		}
		return c.moveLeader(ctx, l, to)
	})
	if err != nil {
		return fmt.Errorf("leadership to %s: %w", to.name, err)
	}
	c.note("%s leads (%s)", to.name, to.binary)
	return nil
}

// compareHashes compares the members at one revision, under load.
func (c *cluster) compareHashes() error {
	ms := c.present()
	cli := c.client(ms...)
	defer cli.Close()
	return c.eventually(func(ctx context.Context) error {
		now, err := cli.Get(ctx, consistency.ServingKey)
		if err != nil {
			return err
		}
		var first *pb.HashKVResponse
		for _, m := range ms {
			one := c.client(m)
			defer one.Close()
			// After this read the member has applied the revision.
			if _, err := one.Get(ctx, consistency.ServingKey); err != nil {
				return err
			}
			h, err := pb.NewMaintenanceClient(
				one.ActiveConnection(),
			).HashKV(
				ctx,
				&pb.HashKVRequest{Revision: now.Header.Revision},
			)
			if err != nil {
				return err
			}
			if first == nil {
				first = h
			}
			if h.Hash != first.Hash || h.CompactRevision != first.CompactRevision {
				c.t.Errorf(
					"HashKV at revision %d: %s has %d, %s has %d",
					now.Header.Revision,
					ms[0].name,
					first.Hash,
					m.name,
					h.Hash,
				)
			}
		}
		c.note("equal hashes at revision %d", now.Header.Revision)
		return nil
	})
}
