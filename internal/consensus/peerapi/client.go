package peerapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/membership"
)

// Client sends requests to other members. Methods take one peer URL without a path.
type Client struct {
	// HTTP sends the requests. It limits the time for dialling, ctx limits the rest.
	HTTP http.RoundTripper
}

// Members returns the members by ascending ID, and the cluster ID. A member that is starting may
// return an empty list.
func (c *Client) Members(ctx context.Context, url string) ([]membership.Member, base.ClusterID, error) {
	r, err := c.get(ctx, url+pathMembers, maxMembersReply)
	if err != nil {
		return nil, 0, err
	}
	cluster, err := strconv.ParseUint(r.header.Get(headerClusterID), 16, 64)
	if err != nil {
		return nil, 0, r.wrong("header %s: %w", headerClusterID, err)
	}
	ms, err := decodeMembers(r.body)
	if err != nil {
		return nil, 0, r.wrong("%w", err)
	}
	return ms, base.ClusterID(cluster), nil
}

// decodeMembers decodes the JSON list of members. IDs must be unique and not 0.
func decodeMembers(b []byte) ([]membership.Member, error) {
	var ms []membership.Member
	if err := json.Unmarshal(b, &ms); err != nil {
		return nil, err
	}
	slices.SortFunc(ms, func(a, b membership.Member) int { return cmp.Compare(a.ID, b.ID) })
	for i, m := range ms {
		if m.ID == 0 {
			return nil, errors.New("a member without an ID")
		}
		if i > 0 && ms[i-1].ID == m.ID {
			return nil, fmt.Errorf("member %s occurs twice", m.ID)
		}
	}
	return ms, nil
}

// Version returns the versions of a member.
func (c *Client) Version(ctx context.Context, url string) (Versions, error) {
	var v Versions
	r, err := c.get(ctx, url+pathVersion, maxSmallReply)
	if err != nil {
		return v, err
	}
	if err := json.Unmarshal(r.body, &v); err != nil {
		return Versions{}, r.wrong("%w", err)
	}
	if v.Server == "" {
		return Versions{}, r.wrong("no version in it")
	}
	if s := r.header.Get(HeaderFirstRevision); s != "" {
		if v.FirstRevision, err = strconv.ParseInt(s, 10, 64); err != nil {
			return Versions{}, r.wrong("header %s: %w", HeaderFirstRevision, err)
		}
	}
	return v, nil
}

// DowngradeEnabled reports whether a downgrade is in progress.
func (c *Client) DowngradeEnabled(ctx context.Context, url string) (bool, error) {
	r, err := c.get(ctx, url+pathDowngrade, maxSmallReply)
	if err != nil {
		return false, err
	}
	enabled, err := strconv.ParseBool(string(r.body))
	if err != nil {
		return false, r.wrong("%w", err)
	}
	return enabled, nil
}

// Promote asks the leader to make a learner a voter. token is that of the client, empty for none.
// The other member may answer errs.ErrMemberNotFound, ErrMemberNotLearner, ErrLearnerNotReady or
// ErrTimeout.
func (c *Client) Promote(ctx context.Context, url string, id base.MemberID, token string) ([]membership.Member, error) {
	header := http.Header{}
	if token != "" {
		header.Set("Authorization", token)
	}
	r, err := c.send(
		ctx,
		http.MethodPost,
		url+pathPromote+strconv.FormatUint(uint64(id), 10),
		header,
		nil,
		maxMembersReply,
	)
	if err != nil {
		return nil, err
	}
	switch {
	case r.refusedWith(http.StatusNotFound, textMemberNotFound), r.refusedWith(http.StatusNotFound, textNotInCluster):
		return nil, errs.ErrMemberNotFound
	case r.status == http.StatusRequestTimeout:
		return nil, errs.ErrTimeout
	case r.refusedWith(http.StatusPreconditionFailed, errs.ErrLearnerNotReady.Error()):
		return nil, errs.ErrLearnerNotReady
	case r.refusedWith(http.StatusPreconditionFailed, textMemberNotLearner):
		return nil, errs.ErrMemberNotLearner
	case r.status != http.StatusOK:
		return nil, r.unexpected()
	}
	ms, err := decodeMembers(r.body)
	if err != nil {
		return nil, r.wrong("%w", err)
	}
	return ms, nil
}

// HashKV returns the hash of a member's key space at rev. The other member may answer
// errs.ErrCompacted, ErrFutureRev or ErrClusterIDMismatch.
func (c *Client) HashKV(ctx context.Context, url string, cluster base.ClusterID, rev int64) (HashKVReply, error) {
	header := http.Header{}
	header.Set("Content-Type", "application/json")
	header.Set(headerClusterID, cluster.String())
	r, err := c.send(ctx, http.MethodGet, url+pathHashKV, header, encode(hashRequest{Revision: rev}), maxSmallReply)
	if err != nil {
		return HashKVReply{}, err
	}
	switch {
	case r.refusedWith(http.StatusBadRequest, textCompacted):
		return HashKVReply{}, errs.ErrCompacted
	case r.refusedWith(http.StatusBadRequest, textFutureRev):
		return HashKVReply{}, errs.ErrFutureRev
	case r.refusedWith(http.StatusPreconditionFailed, textClusterMismatch):
		return HashKVReply{}, errs.ErrClusterIDMismatch
	case r.status != http.StatusOK:
		return HashKVReply{}, r.unexpected()
	}
	reply, err := decodeHash(r.body)
	if err != nil {
		return HashKVReply{}, r.wrong("%w", err)
	}
	return reply, nil
}

func decodeHash(b []byte) (HashKVReply, error) {
	var a hashAnswer
	if err := json.Unmarshal(b, &a); err != nil {
		return HashKVReply{}, err
	}
	if a.Header == nil {
		return HashKVReply{}, errors.New("no header in it")
	}
	return HashKVReply{
		Revision:        a.Header.Revision,
		Hash:            a.Hash,
		CompactRevision: a.CompactRevision,
		HashRevision:    a.HashRevision,
	}, nil
}

type reply struct {
	what   string // method and URL, for errors
	status int
	header http.Header
	body   []byte
}

// wrong returns the error for an answer that cannot be decoded.
func (r *reply) wrong(format string, args ...any) error {
	return fmt.Errorf("%s: unusable answer: "+format, append([]any{r.what}, args...)...)
}

// unexpected returns the error for a wrong status, with the start of the text.
func (r *reply) unexpected() error {
	const shown = 200 // bytes: enough for a sentence
	return fmt.Errorf("%s: status %d: %q", r.what, r.status, r.body[:min(shown, len(r.body))])
}

func (r *reply) refusedWith(status int, text string) bool {
	return r.status == status && strings.Contains(string(r.body), text)
}

// get requests url. Statuses other than 200 are errors.
func (c *Client) get(ctx context.Context, url string, limit int64) (*reply, error) {
	r, err := c.send(ctx, http.MethodGet, url, http.Header{}, nil, limit)
	if err == nil && r.status != http.StatusOK {
		return nil, r.unexpected()
	}
	return r, err
}

// send makes one request and reads the answer, up to limit bytes. It calls the RoundTripper
// directly, so that redirects are not followed.
func (c *Client) send(
	ctx context.Context,
	method, url string,
	header http.Header,
	body []byte,
	limit int64,
) (*reply, error) {
	what := method + " " + url
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	req.Header = header
	resp, err := c.HTTP.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, limit+1))
	if err != nil {
		return nil, fmt.Errorf("%s: reading the answer: %w", what, err)
	}
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%s: the answer is longer than %d bytes", what, limit)
	}
	return &reply{what: what, status: resp.StatusCode, header: resp.Header, body: b}, nil
}
