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
	// HTTP sends the requests. It limits the time for dialing; each call's context limits the rest.
	HTTP http.RoundTripper

	renewals keptConn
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
		return nil, 0, r.invalid("header %s: %w", headerClusterID, err)
	}
	ms, err := decodeMembers(r.body)
	if err != nil {
		return nil, 0, r.invalid("%w", err)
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
		return Versions{}, r.invalid("%w", err)
	}
	if v.Server == "" {
		return Versions{}, r.invalid("the server version is missing")
	}
	if s := r.header.Get(HeaderFirstRevision); s != "" {
		if v.FirstRevision, err = strconv.ParseInt(s, 10, 64); err != nil {
			return Versions{}, r.invalid("header %s: %w", HeaderFirstRevision, err)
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
		return false, r.invalid("%w", err)
	}
	return enabled, nil
}

// Promote asks the leader to make a learner a voter. token is the client's auth token, or empty.
// The errors that the other member can return are errs.ErrMemberNotFound, ErrMemberNotLearner,
// ErrLearnerNotReady and ErrTimeout.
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
	case r.rejectedWith(http.StatusNotFound, textMemberNotFound), r.rejectedWith(http.StatusNotFound, textNotInCluster):
		return nil, errs.ErrMemberNotFound
	case r.status == http.StatusRequestTimeout:
		return nil, errs.ErrTimeout
	case r.rejectedWith(http.StatusPreconditionFailed, errs.ErrLearnerNotReady.Error()):
		return nil, errs.ErrLearnerNotReady
	case r.rejectedWith(http.StatusPreconditionFailed, textMemberNotLearner):
		return nil, errs.ErrMemberNotLearner
	case r.status != http.StatusOK:
		return nil, r.unexpected()
	}
	ms, err := decodeMembers(r.body)
	if err != nil {
		return nil, r.invalid("%w", err)
	}
	return ms, nil
}

// HashKV returns the hash of a member's key space at rev. The errors that the other member can return
// are errs.ErrCompacted, ErrFutureRev and ErrClusterIDMismatch.
func (c *Client) HashKV(ctx context.Context, url string, cluster base.ClusterID, rev int64) (HashKVReply, error) {
	header := http.Header{}
	header.Set("Content-Type", "application/json")
	header.Set(headerClusterID, cluster.String())
	r, err := c.send(ctx, http.MethodGet, url+pathHashKV, header, encode(hashRequest{Revision: rev}), maxSmallReply)
	if err != nil {
		return HashKVReply{}, err
	}
	switch {
	case r.rejectedWith(http.StatusBadRequest, textCompacted):
		return HashKVReply{}, errs.ErrCompacted
	case r.rejectedWith(http.StatusBadRequest, textFutureRev):
		return HashKVReply{}, errs.ErrFutureRev
	case r.rejectedWith(http.StatusPreconditionFailed, textClusterMismatch):
		return HashKVReply{}, errs.ErrClusterIDMismatch
	case r.status != http.StatusOK:
		return HashKVReply{}, r.unexpected()
	}
	reply, err := decodeHash(r.body)
	if err != nil {
		return HashKVReply{}, r.invalid("%w", err)
	}
	return reply, nil
}

func decodeHash(b []byte) (HashKVReply, error) {
	var a hashResponse
	if err := json.Unmarshal(b, &a); err != nil {
		return HashKVReply{}, err
	}
	if a.Header == nil {
		return HashKVReply{}, errors.New("the header is missing")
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

// invalid returns the error for a response that cannot be decoded.
func (r *reply) invalid(format string, args ...any) error {
	return fmt.Errorf("%s: invalid response: "+format, append([]any{r.what}, args...)...)
}

// unexpected returns the error for an unexpected status, quoting the beginning of the body.
func (r *reply) unexpected() error {
	const shown = 200 // bytes, which is enough for a sentence
	return fmt.Errorf("%s: status %d: %q", r.what, r.status, r.body[:min(shown, len(r.body))])
}

func (r *reply) rejectedWith(status int, text string) bool {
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

// send makes one request and reads the response body, up to the given limit in bytes. It calls the RoundTripper
// directly, so that redirects are not followed.
func (c *Client) send(
	ctx context.Context,
	method, url string,
	header http.Header,
	body []byte,
	limit int64,
) (*reply, error) {
	resp, err := c.roundTrip(ctx, method, url, header, body)
	if err != nil {
		return nil, err
	}
	return readReply(method+" "+url, resp, limit)
}

// roundTrip makes one request, and leaves the response body to the caller.
func (c *Client) roundTrip(
	ctx context.Context,
	method, url string,
	header http.Header,
	body []byte,
) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, url, err)
	}
	req.Header = header
	resp, err := c.HTTP.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, url, err)
	}
	return resp, nil
}

// readReply reads the body of a response, up to the given limit in bytes, and closes it.
func readReply(what string, resp *http.Response, limit int64) (*reply, error) {
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, limit+1))
	if err != nil {
		return nil, fmt.Errorf("%s: reading the response: %w", what, err)
	}
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%s: the response is longer than %d bytes", what, limit)
	}
	return &reply{what: what, status: resp.StatusCode, header: resp.Header, body: b}, nil
}
