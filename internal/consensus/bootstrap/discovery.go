package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/state/membership"
)

// These errors are reported during discovery. Their texts match etcd's.
var (
	ErrInvalidURL   = errors.New("discovery: invalid peer URL")
	ErrBadSizeKey   = errors.New("discovery: size key is bad")
	ErrSizeNotFound = errors.New("discovery: size key not found")
	ErrFullCluster  = errors.New("discovery: cluster is full")
)

// DiscoveryError means that joining through the discovery service failed. The token should not
// be used again.
type DiscoveryError struct{ Err error }

func (e *DiscoveryError) Error() string {
	return fmt.Sprintf("failed to join discovery cluster (%v)", e.Err)
}

func (e *DiscoveryError) Unwrap() error { return e.Err }

// maxBackoff caps the pause between attempts to reach the service, which starts at 2 seconds and
// doubles after each failure.
const maxBackoff = 256 * time.Second

// discover registers this member at the discovery service and returns all members. The keys
// are:
//
//	/_etcd/registry/<token>/_config/size         number of members, set by the operator
//	/_etcd/registry/<token>/members/<ID in hex>  name=url,name=url, set by each member
//
// The cluster consists of the members whose keys were created first; later ones are rejected.
// Rewriting a key does not change its create revision, so a member that was interrupted keeps its
// place when it restarts.
func (s *starter) discover(
	ctx context.Context,
	own base.MemberID,
	self config.InitialCluster,
) ([]membership.Member, error) {
	s.Logger.Info("Bootstrapping cluster using v3 discovery.")
	initial, err := s.joinRegistry(ctx, own, self)
	if err != nil {
		return nil, &DiscoveryError{err}
	}
	if initial.HasDuplicateURL() {
		return nil, fmt.Errorf("discovery cluster %s has duplicate url", initial)
	}
	members, err := firstMembers(initial, s.token())
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(members, func(m membership.Member) bool { return m.ID == own }) {
		return nil, fmt.Errorf("discovery cluster %s lacks this member %s: names must differ", initial, own)
	}
	return members, nil
}

func (s *starter) joinRegistry(
	ctx context.Context,
	own base.MemberID,
	self config.InitialCluster,
) (ic config.InitialCluster, err error) {
	d := s.cfg.Discovery
	endpoints := strings.Join(d.Addresses(), ",")
	lg := s.Logger.With(zap.String("discovery-token", d.Token), zap.String("discovery-endpoints", endpoints))
	service, err := s.OpenRegistry(d, lg)
	if err != nil {
		return nil, err
	}
	m := &registrar{starter: s, registry: service, lg: lg, root: path.Join("/_etcd/registry", d.Token)}
	m.own = path.Join(m.root, "members", own.String())
	defer func() {
		if cerr := service.Close(); cerr != nil {
			lg.Warn("failed to close the connection to the discovery service", zap.Error(cerr))
		}
		if err != nil {
			lg.Error("discovery failed to join cluster", zap.Error(err))
			return
		}
		lg.Info("discovery joined cluster successfully", zap.Stringer("cluster", ic))
	}()
	return m.run(ctx, self.String())
}

// registrar is the registration of this member at a discovery service.
type registrar struct {
	*starter
	registry  Registry
	lg        *zap.Logger
	root, own string // the key prefix for the token, and this member's key

	size     int            // expected number of members
	found    []Registration // registered members, sorted by create revision
	revision int64          // revision at which the found field was read
	failures int            // consecutive failures
}

func (m *registrar) run(ctx context.Context, self string) (config.InitialCluster, error) {
	if err := m.checkStatus(ctx); err != nil {
		return nil, err
	}
	put := func(ctx context.Context) error { return m.registry.Put(ctx, m.own, self) }
	if err := m.retry(ctx, "register member itself", put); err != nil {
		return nil, err
	}
	m.lg.Info("register member itself successfully", zap.String("memberKey", m.own), zap.String("memberInfo", self))
	if err := m.checkStatus(ctx); err != nil {
		return nil, err
	}
	for len(m.found) < m.size {
		if err := m.wait(ctx); err != nil {
			return nil, err
		}
	}
	m.lg.Info(
		"found all needed peers from discovery service",
		zap.Int("clusterSize", m.size),
		zap.Int("found-peers", len(m.found)),
	)
	parts := make([]string, m.size)
	for i := range parts {
		parts[i] = m.found[i].Value
	}
	ic, err := config.ParseInitialCluster(strings.Join(parts, ","))
	if err != nil {
		return nil, ErrInvalidURL
	}
	return ic, nil
}

// checkStatus reads the cluster size and the registered members. It returns ErrFullCluster if the
// cluster is complete without this member.
func (m *registrar) checkStatus(ctx context.Context) error {
	if err := m.retry(ctx, "cluster status check", m.read); err != nil {
		return err
	}
	at := slices.IndexFunc(m.found, func(r Registration) bool { return r.Key == m.own })
	if at < 0 && len(m.found) >= m.size || at >= m.size {
		return ErrFullCluster
	}
	return nil
}

func (m *registrar) read(ctx context.Context) error {
	text, ok, err := m.registry.Get(ctx, path.Join(m.root, "_config/size"))
	switch {
	case err != nil:
		return err
	case !ok:
		return ErrSizeNotFound
	}
	if m.size, err = strconv.Atoi(text); err != nil || m.size <= 0 {
		return ErrBadSizeKey
	}
	entries, revision, err := m.registry.List(ctx, path.Join(m.root, "members"))
	if err != nil {
		return err
	}
	m.found, m.revision = nil, revision
	m.add(entries)
	return nil
}

// add records newly registered members. If a key appears twice, its first value is used.
func (m *registrar) add(entries []Registration) {
	for _, e := range entries {
		e.Key, e.Value = strings.TrimSpace(e.Key), strings.TrimSpace(e.Value)
		fields := []zap.Field{zap.String("memberKey", e.Key), zap.String("memberInfo", e.Value)}
		switch {
		case !strings.HasPrefix(e.Key, path.Join(m.root, "members")):
			m.lg.Warn("invalid peer registry key", fields...)
		case !strings.Contains(e.Value, "="):
			m.lg.Warn("invalid peer info returned from discovery service", fields...)
		case slices.ContainsFunc(m.found, func(f Registration) bool { return f.Key == e.Key }):
			m.lg.Warn("found duplicate peer from discovery service", fields...)
		default:
			m.lg.Info("found peer from discovery service", fields...)
			m.found = append(m.found, e)
		}
	}
	slices.SortStableFunc(m.found, func(a, b Registration) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
}

// wait watches for members until there are enough or the watch ends. Then it reads all members
// again, so none is missed.
func (m *registrar) wait(ctx context.Context) error {
	m.lg.Info(
		"waiting for peers from discovery service",
		zap.Int("clusterSize", m.size),
		zap.Int("found-peers", len(m.found)),
	)
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	for batch := range m.registry.Watch(watching, path.Join(m.root, "members"), m.revision) {
		m.add(batch)
		if len(m.found) >= m.size {
			return nil
		}
	}
	if err := ctx.Err(); err != nil {
		return context.Cause(ctx)
	}
	if err := m.backOff(ctx, "watch for peers", errors.New("the watch ended")); err != nil {
		return err
	}
	return m.checkStatus(ctx)
}

// retry calls the step function repeatedly until the service responds.
func (m *registrar) retry(ctx context.Context, what string, step func(context.Context) error) error {
	for {
		asking, cancel := withTimeout(ctx, m.Clock, m.cfg.Discovery.RequestTimeout)
		err := step(asking)
		cancel()
		if err == nil || errors.Is(err, ErrSizeNotFound) || errors.Is(err, ErrBadSizeKey) {
			m.failures = 0
			return err
		}
		if err := m.backOff(ctx, what, err); err != nil {
			return err
		}
	}
}

// backOff waits, longer after each consecutive failure.
func (m *registrar) backOff(ctx context.Context, what string, failure error) error {
	m.failures++
	pause := min(time.Second<<min(m.failures, 8), maxBackoff)
	m.lg.Warn(
		"retry connecting to discovery service",
		zap.String("reason", what),
		zap.Duration("backoff", pause),
		zap.Error(failure),
	)
	return m.pause(ctx, pause)
}
