package peerapi

import (
	"context"
	"encoding/json"
	"net/http"

	"keelson/internal/base"
)

// GenerationPath is where a member reports its generation. It is served to everyone, including members of
// other generations and members that have not started yet, because it reveals no keys or values.
const GenerationPath = "/keelson/v1/generation"

// GenerationReply is the response to GET GenerationPath.
type GenerationReply struct {
	// Lineage has the ID 0 if the member does not know its generation.
	Lineage base.Lineage   `json:"lineage,omitzero"`
	Cluster base.ClusterID `json:"cluster"`
	// Applied is an index that the member had applied when it had this lineage.
	Applied base.Index `json:"applied"`
	// Revision is a revision that the member had at or after Applied.
	Revision int64 `json:"revision,omitzero"`
	// Outvotes lists the members whose keys differ from this member's, if a majority has this member's keys.
	Outvotes []base.MemberID `json:"outvotes,omitempty"`
	// Unsupported means that the member runs etcd. The other fields are then zero.
	Unsupported bool `json:"-"`
}

// GenerationHandler returns the handler for GenerationPath.
func GenerationHandler(report func() GenerationReply) http.Handler {
	return only(http.MethodGet, func(w http.ResponseWriter, _ *http.Request) {
		send(w, "application/json", encode(report()))
	})
}

// Generation asks a member for its generation. An error means that the member gave no valid response, and so
// may have any generation.
func (c *Client) Generation(ctx context.Context, url string) (GenerationReply, error) {
	r, err := c.send(ctx, http.MethodGet, url+GenerationPath, http.Header{}, nil, maxSmallReply)
	switch {
	case err != nil:
		return GenerationReply{}, err
	case r.status == http.StatusNotFound:
		return GenerationReply{Unsupported: true}, nil
	case r.status != http.StatusOK:
		return GenerationReply{}, r.unexpected()
	}
	var reply GenerationReply
	if err := json.Unmarshal(r.body, &reply); err != nil {
		return GenerationReply{}, r.invalid("%w", err)
	}
	if n := len(reply.Lineage.Forked); n > base.MaxForked {
		return GenerationReply{}, r.invalid("it lists %d forks", n)
	}
	return reply, nil
}
