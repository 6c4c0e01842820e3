package membersvc

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/membershippb"
	"go.uber.org/zap"

	"keelson/internal/state/membership"
)

// publishPause is how long to wait before retrying a failed publication.
const publishPause = 100 * time.Millisecond

// Attributes returns the request that publishes this member's name and client URLs.
func (m *Manager) Attributes() *membershippb.ClusterMemberAttrSetRequest {
	return &membershippb.ClusterMemberAttrSetRequest{
		Member_ID:        uint64(m.cfg.ID),
		MemberAttributes: &membershippb.Attributes{Name: membership.ValidName(m.cfg.Name), ClientUrls: m.cfg.ClientURLs},
	}
}

// Publish writes this member's name and client URLs to the raft log. It returns true
// once they are applied, and false if Config.Life stops first.
func (m *Manager) Publish() bool {
	req := m.Attributes()
	fields := []zap.Field{
		zap.Stringer("local-member-id", m.cfg.ID),
		// The attributes are formatted as in etcd.
		zap.String("local-member-attributes", fmt.Sprintf("{Name:%s ClientURLs:%v}", m.cfg.Name, m.cfg.ClientURLs)),
	}
	for {
		for changed := m.cfg.Leader.Changed(); !m.cfg.Leader.Known(); changed = m.cfg.Leader.Changed() {
			select {
			case <-changed:
			case <-m.cfg.Life.Done():
				return false
			}
		}
		err := m.publish(req)
		if err == nil {
			m.cfg.Logger.Info("published local member to cluster through raft",
				append(fields, zap.Stringer("cluster-id", m.cfg.ClusterID),
					zap.Duration("publish-timeout", m.cfg.RequestTimeout))...)
			return true
		}
		if m.cfg.Life.Stopping() {
			return false
		}
		m.cfg.Logger.Warn("failed to publish local member to cluster through raft",
			append(fields, zap.Duration("publish-timeout", m.cfg.RequestTimeout), zap.Error(err))...)
		if !m.cfg.Life.Sleep(m.cfg.Life.Context(), publishPause) {
			return false
		}
	}
}

// Republish writes this member's name and client URLs to the raft log again, unless the member list has them.
func (m *Manager) Republish(ctx context.Context) error {
	if m.isPublished() {
		return nil
	}
	return m.cfg.ProposeAttributes(ctx, m.Attributes())
}

func (m *Manager) isPublished() bool {
	own, ok := m.cfg.Members.Get(m.cfg.ID)
	return ok && own.Name == membership.ValidName(m.cfg.Name) && slices.Equal(own.ClientURLs, m.cfg.ClientURLs)
}

// publish proposes the request. If this member installs a snapshot in the meantime, the entry may be part of
// the snapshot and never be applied here, so publish then checks the member list instead.
func (m *Manager) publish(req *membershippb.ClusterMemberAttrSetRequest) error {
	ctx, cancel := context.WithCancel(m.cfg.Life.Context())
	defer cancel()
	go func() {
		select {
		case <-m.installed:
			cancel()
		case <-ctx.Done():
		}
	}()
	err := m.cfg.ProposeAttributes(ctx, req)
	if err != nil && ctx.Err() != nil && !m.cfg.Life.Stopping() && m.isPublished() {
		return nil
	}
	return err
}
