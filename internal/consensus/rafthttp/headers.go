package rafthttp

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/coreos/go-semver/semver"

	"keelson/internal/base"
)

// Headers of the peer protocol.
const (
	headerFrom       = "X-Server-From"
	headerVersion    = "X-Server-Version"
	headerMinCluster = "X-Min-Cluster-Version"
	headerCluster    = "X-Etcd-Cluster-ID"
	headerTo         = "X-Raft-To"
	headerURLs       = "X-PeerURLs"
	// headerSnapshot is the snapshot format that the sender of a stream request understands, and
	// the format of a snapshot's body. etcd ignores it.
	headerSnapshot = "X-Keelson-Snapshot"
	// headerRecovered carries Config.Recovered in responses to members of the lost cluster.
	headerRecovered = "X-Keelson-Recovered"
	// headerUnread, in the response to a probe, names a stream of the prober that the responding
	// member cannot read. It is repeated for each such stream.
	headerUnread = "X-Keelson-Unread-Stream"
	// headerRejection, in the response to a snapshot, names the kind of rejection if the sender must act on it.
	headerRejection = "X-Keelson-Rejection"
)

// rejectionOtherHistory is the value of headerRejection that stands for errs.ErrOtherHistory.
const rejectionOtherHistory = "other-history"

// minClusterVersion is the oldest cluster version that this server can join.
const minClusterVersion = "3.0.0"

// Error texts that the requesting side matches. They must not change.
const (
	textIncompatible    = "incompatible version"
	textClusterMismatch = "cluster ID mismatch"
)

// hintRestored explains the usual cause of a cluster mismatch.
const hintRestored = "the data directories belong to different clusters: " +
	"restore all members from the same snapshot file, or none"

// release is the major and minor part of a version, which is all that matters for compatibility.
type release struct{ major, minor int64 }

// oldestStreams is the first release with both streams.
var oldestStreams = release{2, 1}

func (r release) less(o release) bool {
	return r.major < o.major || r.major == o.major && r.minor < o.minor
}

// parseRelease parses major.minor.patch with an optional suffix. The empty string means 2.0.0, because
// that release did not send its version.
func parseRelease(s string) (release, error) {
	if s == "" {
		return release{2, 0}, nil
	}
	v, err := semver.NewVersion(s)
	if err != nil {
		return release{}, err
	}
	return release{v.Major, v.Minor}, nil
}

// compatible checks the versions in a request: each side's version must be at least the minimum that the
// other side requires.
func (t *Transport) compatible(h http.Header) error {
	remote, err := parseRelease(h.Get(headerVersion))
	if err != nil {
		return err
	}
	remoteMin, err := parseRelease(h.Get(headerMinCluster))
	if err != nil {
		return err
	}
	switch {
	case remote.less(t.minRelease):
		return fmt.Errorf("remote server has version %q, at least %s is needed", h.Get(headerVersion), minClusterVersion)
	case t.release.less(remoteMin):
		return fmt.Errorf("remote server demands version %q, this one has %s", h.Get(headerMinCluster), t.cfg.Version)
	}
	return nil
}

// setHeaders sets the headers of all requests between members.
func (t *Transport) setHeaders(h http.Header) {
	h.Set(headerFrom, t.cfg.ID.String())
	h.Set(headerVersion, t.cfg.Version)
	h.Set(headerMinCluster, minClusterVersion)
	h.Set(headerCluster, t.cfg.ClusterID.String())
	h.Set(headerURLs, strings.Join(t.cfg.URLs, ","))
	t.identity().write(h)
}

// parseID parses a member ID from a header or path.
func parseID(s string) (base.MemberID, error) {
	id, err := strconv.ParseUint(s, 16, 64)
	return base.MemberID(id), err
}

// splitURLs splits the value of X-PeerURLs.
func splitURLs(s string) []string {
	if s == "" {
		return nil
	}
	return strings.Split(s, ",")
}
