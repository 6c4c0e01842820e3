package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/state/membership"
)

// join returns the Plan for a member that was added to a running cluster. The IDs come from the cluster;
// the configuration only determines which of the cluster's members is the local member.
func (s *starter) join(ctx context.Context, initial config.InitialCluster) (Plan, error) {
	if err := s.hasLocal(initial); err != nil {
		return Plan{}, err
	}
	if initial.HasDuplicateURL() {
		return Plan{}, fmt.Errorf("initial cluster %s has duplicate url", initial)
	}
	if s.discovers() {
		return Plan{}, errors.New("discovery URL should not be set when joining existing initial cluster")
	}
	local, err := firstMembers(initial, s.token())
	if err != nil {
		return Plan{}, err
	}
	existing, cluster, err := s.askMembers(ctx, s.otherURLs(initial), askExistingTimeout, s.Logger)
	if err != nil {
		return Plan{}, fmt.Errorf("cannot fetch cluster info from peer urls: %w", err)
	}
	names, err := s.matchMembers(ctx, local, existing)
	if err != nil {
		err = fmt.Errorf("error validating peerURLs %s: %w", describe(cluster, existing), err)
		return Plan{}, s.membersDiffer(err, local, existing)
	}
	var own base.MemberID
	for i := range existing {
		if names[i] == s.cfg.Name {
			own = existing[i].ID
		}
		if existing[i].Name == "" {
			existing[i].Name = names[i]
		}
	}
	if !s.compatible(ctx, existing, own) {
		return Plan{}, errors.New("incompatible with current running cluster")
	}
	if learners(existing) > s.cfg.Cluster.MaxLearners {
		return Plan{}, errors.New("membership: too many learner members in cluster")
	}
	lineage := s.askGeneration(ctx, existing, own, cluster)
	return Plan{
		MemberID: own, ClusterID: cluster, Members: existing, FirstRevision: s.firstRevision,
		Origin: base.Origin{Joined: &lineage}, Joining: true,
	}, nil
}

// askGeneration returns the generation of the cluster. The ID is 0 if no member reports one, or if the members
// disagree, because a joining member cannot tell which of them is a leftover of another generation.
func (s *starter) askGeneration(
	ctx context.Context,
	ms []membership.Member,
	own base.MemberID,
	cluster base.ClusterID,
) (found base.Lineage) {
	for _, m := range ms {
		if m.ID == own || s.Generation == nil {
			continue
		}
		for _, u := range m.PeerURLs {
			asking, cancel := withTimeout(ctx, s.Clock, askNewTimeout)
			reply, err := s.Generation(asking, u)
			cancel()
			if err != nil || reply.Cluster != cluster {
				continue
			}
			if reply.Lineage.Conflicts(found) {
				return base.Lineage{}
			}
			if found.ID == 0 || slices.Contains(reply.Lineage.Forked, found.ID) {
				found = reply.Lineage
			}
			break
		}
	}
	return found
}

func learners(ms []membership.Member) (n int) {
	for _, m := range ms {
		if m.IsLearner {
			n++
		}
	}
	return n
}

// otherURLs returns the sorted peer URLs of the other members.
func (s *starter) otherURLs(initial config.InitialCluster) []string {
	var urls []string
	for name, us := range initial {
		if name != s.cfg.Name {
			urls = append(urls, us.Strings()...)
		}
	}
	slices.Sort(urls)
	return urls
}

// askMembers requests the member list from the URLs in order and returns the first response. An
// empty list is an error.
func (s *starter) askMembers(
	ctx context.Context,
	urls []string,
	timeout time.Duration,
	lg *zap.Logger,
) ([]membership.Member, base.ClusterID, error) {
	var last error
	for _, u := range urls {
		asking, cancel := withTimeout(ctx, s.Clock, timeout)
		ms, cluster, err := s.Peers.Members(asking, u)
		cancel()
		if err != nil {
			lg.Warn("failed to get cluster response", zap.String("address", u+"/members"), zap.Error(err))
			last = err
			continue
		}
		if len(ms) == 0 {
			return nil, 0, errors.New("failed to get raft cluster member(s) from the given URLs")
		}
		return ms, cluster, nil
	}
	if err := ctx.Err(); err != nil {
		return nil, 0, context.Cause(ctx)
	}
	return nil, 0, noMemberResponded(urls, last)
}

// matchMembers finds, for each existing member, the configured member with the same peer URLs. It
// returns the configured names in the order of the existing slice.
func (s *starter) matchMembers(ctx context.Context, local, existing []membership.Member) ([]string, error) {
	if len(local) != len(existing) {
		return nil, errors.New("member count is unequal")
	}
	ctx, cancel := withTimeout(ctx, s.Clock, resolveTimeout)
	defer cancel()
	names := make([]string, len(existing))
	taken := make([]bool, len(local))
	for i, e := range existing {
		var err error
		for j, l := range local {
			if taken[j] {
				continue
			}
			if err = s.sameAddresses(ctx, e.PeerURLs, l.PeerURLs); err == nil {
				names[i], taken[j] = l.Name, true
				break
			}
		}
		if names[i] == "" {
			return nil, fmt.Errorf(
				"PeerURLs: no match found for existing member (%s, %v), last resolver error (%w)",
				e.ID,
				e.PeerURLs,
				err,
			)
		}
	}
	return names, nil
}

// describe formats a cluster the way etcd does in its error messages.
func describe(cluster base.ClusterID, ms []membership.Member) string {
	parts := make([]string, len(ms))
	for i, m := range ms {
		parts[i] = fmt.Sprintf("&{ID:%s RaftAttributes:{PeerURLs:%v IsLearner:%t} Attributes:{Name:%s ClientURLs:%v}}",
			m.ID, m.PeerURLs, m.IsLearner, m.Name, m.ClientURLs)
	}
	return fmt.Sprintf("{ClusterID:%s Members:[%s] RemovedMemberIDs:[]}", cluster, strings.Join(parts, " "))
}
