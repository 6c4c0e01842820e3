package proc

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Cluster is a cluster on this machine.
type Cluster struct {
	Members []*Member
	admin   []*clientv3.Client // one for each member, connected to it only; created on demand
}

// NewCluster prepares n members of the given binary, with their data under dir. The given settings are added
// to each member's configuration file.
func NewCluster(bin, dir string, n int, more Settings) (*Cluster, error) {
	return newCluster(bin, dir, n, more, nil)
}

// newCluster prepares a cluster, which uses TLS if the given client TLS configuration is not nil.
func newCluster(bin, dir string, n int, more Settings, config *tls.Config) (*Cluster, error) {
	scheme := "http"
	if config != nil {
		scheme = "https"
	}
	ports, err := freePorts(2 * n)
	if err != nil {
		return nil, err
	}
	bin, err = filepath.Abs(bin)
	if err != nil {
		return nil, err
	}
	c := &Cluster{admin: make([]*clientv3.Client, n)}
	var initial []string
	for i := range n {
		m := &Member{
			Name: fmt.Sprintf("m%d", i+1), bin: bin, tls: config,
			ClientURL: fmt.Sprintf("%s://127.0.0.1:%d", scheme, ports[2*i]),
			PeerURL:   fmt.Sprintf("%s://127.0.0.1:%d", scheme, ports[2*i+1]),
		}
		m.Dir = filepath.Join(dir, m.Name)
		c.Members = append(c.Members, m)
		initial = append(initial, m.Name+"="+m.PeerURL)
	}
	// Different tokens give clusters on one machine different cluster IDs.
	token := fmt.Sprintf("bench-%x", rand.Uint64())
	for _, m := range c.Members {
		if err := m.configure(strings.Join(initial, ","), token, more); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// Start starts all members at once and waits until all are healthy.
func (c *Cluster) Start(ctx context.Context) error {
	for _, m := range c.Members {
		if err := m.Launch(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("the cluster took more than a minute to start"))
	defer cancel()
	for _, m := range c.Members {
		if err := m.WaitHealthy(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Relaunch starts the process of member i again and does not wait for it to serve.
func (c *Cluster) Relaunch(i int) error {
	if c.admin[i] != nil {
		// Its connection may be in a long backoff.
		c.admin[i].Close()
		c.admin[i] = nil
	}
	return c.Members[i].Launch()
}

// Restart starts member i again and waits until it is healthy.
func (c *Cluster) Restart(ctx context.Context, i int) error {
	if err := c.Relaunch(i); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("more than a minute"))
	defer cancel()
	return c.Members[i].WaitHealthy(ctx)
}

// Close kills all members but leaves their data in place.
func (c *Cluster) Close() {
	for _, client := range c.admin {
		if client != nil {
			client.Close()
		}
	}
	var wg sync.WaitGroup
	for _, m := range c.Members {
		wg.Go(func() { _ = m.Kill() })
	}
	wg.Wait()
}

// Err returns an error if a member has exited unexpectedly.
func (c *Cluster) Err() error {
	for _, m := range c.Members {
		if m.cmd == nil || m.signaled {
			continue
		}
		select {
		case <-m.ended:
			return m.endedByItself()
		default:
		}
	}
	return nil
}

// URLs returns the client URLs of all members.
func (c *Cluster) URLs() []string { return URLs(c.Members) }

// URLs returns the client URLs of the given members.
func URLs(members []*Member) []string {
	var urls []string
	for _, m := range members {
		urls = append(urls, m.ClientURL)
	}
	return urls
}

// Client returns a client that is connected only to member i. The cluster closes it.
func (c *Cluster) Client(i int) (*clientv3.Client, error) {
	if c.admin[i] == nil {
		client, err := c.Members[i].Dial()
		if err != nil {
			return nil, err
		}
		c.admin[i] = client
	}
	return c.admin[i], nil
}

// Status returns the status of member i. Its timeout is two seconds.
func (c *Cluster) Status(ctx context.Context, i int) (*clientv3.StatusResponse, error) {
	client, err := c.Client(i)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return client.Status(ctx, c.Members[i].ClientURL)
}

// Leader waits until all running members agree on a running leader. It returns the leader's index in
// Members and its ID.
func (c *Cluster) Leader(ctx context.Context) (place int, id uint64, err error) {
	ctx, cancel := context.WithTimeoutCause(
		ctx,
		30*time.Second,
		errors.New("no leader that all members agree on within 30 seconds"),
	)
	defer cancel()
	for {
		if place, id, ok := c.agreed(ctx); ok {
			return place, id, nil
		}
		if err := c.Err(); err != nil {
			return 0, 0, err
		}
		select {
		case <-ctx.Done():
			return 0, 0, context.Cause(ctx)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (c *Cluster) agreed(ctx context.Context) (place int, id uint64, ok bool) {
	place = -1
	for i, m := range c.Members {
		if m.Pid() == 0 {
			continue
		}
		s, err := c.Status(ctx, i)
		if err != nil || s.Leader == 0 || id != 0 && s.Leader != id {
			return 0, 0, false
		}
		id = s.Leader
		if s.Header.MemberId == id {
			place = i
		}
	}
	return place, id, place >= 0
}

// MakeLeader transfers the leadership to member i, unless it leads already.
func (c *Cluster) MakeLeader(ctx context.Context, i int) error {
	place, _, err := c.Leader(ctx)
	if err != nil || place == i {
		return err
	}
	to, err := c.Status(ctx, i)
	if err != nil {
		return err
	}
	client, err := c.Client(place)
	if err != nil {
		return err
	}
	_, err = client.MoveLeader(ctx, to.Header.MemberId)
	return err
}

// Others returns the indexes of all members except the given one.
func (c *Cluster) Others(place int) []int {
	var others []int
	for i := range c.Members {
		if i != place {
			others = append(others, i)
		}
	}
	return others
}

// Dial connects a client to the given URLs. The client does not log, because the benchmarks stop
// members on purpose.
func Dial(urls ...string) (*clientv3.Client, error) {
	return clientv3.New(clientConfig(urls...))
}
