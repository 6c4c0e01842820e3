package peerapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/config"
	"keelson/internal/state/membership"
)

// ErrNoDigests means that a member has no digests, because it runs etcd or an old release, or has
// digests disabled.
var ErrNoDigests = errors.New("the member has no digests")

// errOtherRelease means that digests must not be compared because the member runs a different release,
// which may have fixed how entries are applied.
var errOtherRelease = errors.New("the member runs a different release")

// DigestsHandler serves the latest digests. Digests are only checksums, so requests are not logged.
func DigestsHandler(local Local) MemberHandler { return (&handler{local: local}).digests }

func (h *handler) digests(w http.ResponseWriter, r *http.Request, _ membership.Member) {
	w.Header().Set(config.VersionHeader, config.KeelsonVersion)
	if r.Header.Get(headerClusterID) != h.local.ClusterID().String() {
		http.Error(w, textClusterMismatch, http.StatusPreconditionFailed)
		return
	}
	reply, err := h.local.Digests(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	send(w, "application/json", encode(reply))
}

// Digests returns the latest digests of a member of the same release.
func (c *Client) Digests(ctx context.Context, url string, cluster base.ClusterID) (DigestReply, error) {
	header := http.Header{}
	header.Set(headerClusterID, cluster.String())
	r, err := c.send(ctx, http.MethodGet, url+DigestsPath, header, nil, maxSmallReply)
	switch {
	case err != nil:
		return DigestReply{}, err
	case r.status == http.StatusNotFound:
		return DigestReply{}, ErrNoDigests
	case r.rejectedWith(http.StatusPreconditionFailed, textClusterMismatch):
		return DigestReply{}, errs.ErrClusterIDMismatch
	case r.status != http.StatusOK:
		return DigestReply{}, r.unexpected()
	case r.header.Get(config.VersionHeader) != config.KeelsonVersion:
		return DigestReply{}, errOtherRelease
	}
	var reply DigestReply
	if err := json.Unmarshal(r.body, &reply); err != nil {
		return DigestReply{}, r.invalid("%w", err)
	}
	return reply, nil
}
