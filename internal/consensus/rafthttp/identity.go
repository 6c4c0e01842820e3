package rafthttp

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"keelson/internal/base"
)

// These headers carry a member's identity. etcd ignores them and does not send them.
const (
	// headerFirstRevision carries Config.FirstRevision; package peerapi reads it too.
	headerFirstRevision = "X-Keelson-First-Revision"
	headerOrigin        = "X-Keelson-Origin"
	// headerGeneration lists the generation ID and then the IDs from which it forked, separated by commas.
	headerGeneration = "X-Keelson-Generation"
)

// maxOriginBytes limits the origin that is kept from a header, because the origin appears in messages.
const maxOriginBytes = 64

var errOtherHistory = errors.New("the peer belongs to another generation")

// identity says which history a member's data belongs to. The cluster ID does not show that, because a cluster
// that was wiped or restored with the same flags has the same ID. A zero field is unknown, and matches any value.
type identity struct {
	firstRevision int64
	origin        string
	lineage       base.Lineage
}

// identity returns this member's current identity.
func (t *Transport) identity() identity {
	return identity{t.cfg.FirstRevision, t.cfg.Origin, t.cfg.Lineage()}
}

// parseIdentity returns the identity in the headers of a request or a response. Malformed values are unknown.
func parseIdentity(h http.Header) *identity {
	origin := h.Get(headerOrigin)
	id := &identity{origin: origin[:min(len(origin), maxOriginBytes)]}
	id.firstRevision, _ = strconv.ParseInt(h.Get(headerFirstRevision), 10, 64)
	for text := range strings.SplitSeq(h.Get(headerGeneration), ",") {
		generation, err := base.ParseGenerationID(text)
		if err != nil || len(id.lineage.Forked) == base.MaxForked {
			break
		}
		if id.lineage.ID == 0 {
			id.lineage.ID = generation
		} else {
			id.lineage.Forked = append(id.lineage.Forked, generation)
		}
	}
	return id
}

// write adds the identity to the headers of a request or a response.
func (id identity) write(h http.Header) {
	if id.firstRevision != 0 {
		h.Set(headerFirstRevision, strconv.FormatInt(id.firstRevision, 10))
	}
	if id.origin != "" {
		h.Set(headerOrigin, id.origin)
	}
	if id.lineage.ID != 0 {
		text := id.lineage.ID.String()
		for _, earlier := range id.lineage.Forked {
			text += "," + earlier.String()
		}
		h.Set(headerGeneration, text)
	}
}

// String describes the identity for an operator.
func (id identity) String() string {
	text := "generation " + id.lineage.ID.String()
	if id.lineage.ID == 0 {
		text = "a generation that has no ID yet"
	}
	switch {
	case id.origin != "":
		return fmt.Sprintf("%s (restored at revision %d from data with digest %q)", text, id.firstRevision, id.origin)
	case id.firstRevision == 1:
		return text + " (started empty)"
	case id.firstRevision > 1:
		return fmt.Sprintf("%s (restored at revision %d)", text, id.firstRevision)
	}
	return text
}

// conflicts reports whether a member with the given identity, which may be nil, must be kept away from this
// member. The result can change from false to true when this member learns its generation.
func (t *Transport) conflicts(other *identity) bool {
	return other != nil && (differ(t.cfg.FirstRevision, other.firstRevision) || differ(t.cfg.Origin, other.origin) ||
		t.cfg.Lineage().Unrelated(other.lineage))
}

// differ reports whether two values are both known and unequal.
func differ[T comparable](a, b T) bool {
	var unknown T
	return a != unknown && b != unknown && a != b
}

// sameHistory rejects a request from a member of another generation or origin, and reports whether the request
// may proceed. The response is the one for another cluster ID, which makes no member exit.
func (t *Transport) sameHistory(w http.ResponseWriter, r *http.Request) bool {
	theirs := parseIdentity(r.Header)
	if !t.conflicts(theirs) {
		return true
	}
	t.logRejected("rejected a member that belongs to another generation", r,
		zap.Stringer("local-generation", t.identity()), zap.Stringer("remote-generation", theirs),
		zap.String("hint", hintGenerations))
	t.identity().write(w.Header())
	reject(w, http.StatusPreconditionFailed, textClusterMismatch)
	return false
}

// hintGenerations lists the operator's choices when members belong to different generations.
const hintGenerations = "members of different generations reject each other and keep their files; " +
	"to keep the other members' data, remove this member from their cluster and add it again " +
	"with an empty data directory; to keep this member's data, stop the others and run `etcdutl recover` here; " +
	"after a restore, restore all members from the same file, " +
	"or with the commands that the first `etcdutl backup restore` printed"

// Fence returns a handler that rejects requests from members of another generation or origin, and passes all
// other requests to next. The paths of Handler make this check themselves, after they have checked the cluster ID.
func (t *Transport) Fence(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isRaft := r.URL.Path == pathRaft || strings.HasPrefix(r.URL.Path, pathRaft+"/")
		if isRaft || t.sameHistory(w, r) {
			next.ServeHTTP(w, r)
		}
	})
}

// identified adds this member's identity to each request, for the receiver's Fence.
type identified struct {
	t    *Transport
	next http.RoundTripper
}

func (c identified) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	c.t.identity().write(r.Header)
	return c.next.RoundTrip(r)
}

// OtherGeneration reports whether the peer is known to belong to another generation or origin. If so, it
// describes the peer's generation.
func (t *Transport) OtherGeneration(id base.MemberID) (description string, ok bool) {
	p := t.peer(id)
	if p == nil {
		return "", false
	}
	theirs := p.identity.Load()
	if !t.conflicts(theirs) {
		return "", false
	}
	return theirs.String(), true
}

// OwnGeneration describes this member's generation, and lists what an operator can do if peers have another one.
func (t *Transport) OwnGeneration() (description, choices string) {
	return t.identity().String(), hintGenerations
}
