package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// memberships replaces one member after the other under load: a learner is added, catches up and is
// promoted, and another member is removed.
func memberships(ctx context.Context, c *cluster) {
	for ctx.Err() == nil {
		if err := c.replace(c.victim(ctx), c.set.binary(len(c.members))); err != nil {
			c.t.Error(err)
			return
		}
		wait(ctx, c.millis(300, 1000))
	}
}

// replace adds a new member and removes an old one.
func (c *cluster) replace(old *member, binary string) error {
	if err := c.grow(binary); err != nil {
		return err
	}
	return c.remove(old)
}

// grow adds a learner and promotes it to a voter.
func (c *cluster) grow(binary string) error {
	m := c.add(binary)
	// Use all members, because any of them may be down.
	cli := c.client(c.presentBut(m)...)
	defer cli.Close()
	var list *clientv3.MemberAddResponse
	err := c.eventually(func(ctx context.Context) (err error) {
		list, err = cli.MemberAddAsLearner(ctx, []string{m.peerURL()})
		if errors.Is(err, rpctypes.ErrPeerURLExist) {
			// An earlier attempt succeeded but its response was lost, so read the ID from the member list.
			got, listErr := cli.MemberList(ctx)
			if listErr != nil {
				return listErr
			}
			list, err = &clientv3.MemberAddResponse{Members: got.Members}, nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("add of %s: %w", m.name, err)
	}
	var peers []string
	id := uint64(0)
	for _, x := range list.Members {
		name := x.Name
		if x.PeerURLs[0] == m.peerURL() {
			name, id = m.name, x.ID
		}
		peers = append(peers, name+"="+strings.Join(x.PeerURLs, ","))
	}
	c.note("%s (%x) added as learner", m.name, id)
	if err := m.writeConfig(c.set, strings.Join(peers, ","), "existing"); err != nil {
		return err
	}
	// The new member fetches the member list from any peer, and exits if it is not on that list.
	for _, other := range c.presentBut(m) {
		if err := c.awaitServing(other); err != nil {
			return fmt.Errorf("%s does not apply the addition of %s: %w", other.name, m.name, err)
		}
	}
	c.start(m)
	err = c.eventually(func(ctx context.Context) error {
		_, err := cli.MemberPromote(ctx, id)
		if errors.Is(err, rpctypes.ErrMemberNotLearner) {
			return nil // an earlier attempt succeeded
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("promote of %s: %w\n%s", m.name, err, m.logTail(3000))
	}
	c.note("%s promoted", m.name)
	if err := c.awaitServing(m); err != nil {
		return fmt.Errorf("%s does not serve: %w", m.name, err)
	}
	if c.joined != nil {
		c.joined(m)
	}
	return nil
}

func (c *cluster) presentBut(m *member) []*member {
	var ms []*member
	for _, x := range c.present() {
		if x != m {
			ms = append(ms, x)
		}
	}
	return ms
}

// remove removes a member and waits for it to exit on its own.
func (c *cluster) remove(m *member) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var s uint64
	if err := c.eventually(func(ctx context.Context) error {
		st, err := c.status(ctx, m)
		if err == nil {
			s = st.Header.MemberId
		}
		return err
	}); err != nil {
		return fmt.Errorf("status of %s: %w", m.name, err)
	}
	cli := c.client(c.presentBut(m)...)
	defer cli.Close()
	err := c.eventually(func(ctx context.Context) error {
		_, err := cli.MemberRemove(ctx, s)
		if errors.Is(err, rpctypes.ErrMemberNotFound) {
			return nil // an earlier attempt succeeded
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("remove of %s: %w", m.name, err)
	}
	m.mu.Lock()
	m.removed = true
	m.mu.Unlock()
	c.note("%s removed", m.name)
	select {
	case <-m.ended():
		c.note("%s ended: %v", m.name, m.exitState())
		return nil
	case <-ctx.Done():
		return errors.New(m.name + " was removed, but still runs" + "\n" + m.logTail(3000))
	}
}
