package peerapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"keelson/internal/state/membership"
)

// AuthFilePath is where a member that runs with --auth-file reports on its file.
const AuthFilePath = "/keelson/v1/auth-file"

// ErrNoAuthFile means that a member runs without --auth-file, or runs etcd.
var ErrNoAuthFile = errors.New("the member has no auth file")

// AuthFileReply is the response to GET AuthFilePath. It holds nothing that is derived from a password.
type AuthFileReply struct {
	// Digest identifies the file. It is empty if the file is invalid.
	Digest string `json:"digest"`
	// Pending means that the member has not seen the store match its file since it started or the file changed.
	Pending bool `json:"pending"`
	// CanAct means that the member is able to propose changes.
	CanAct bool `json:"can-act"`
	// InForceAt is the revision of the auth store that matched the file in the last comparison, or 0 if it did not.
	InForceAt uint64 `json:"in-force-at"`
}

// AuthFileHandler returns the handler for AuthFilePath.
func AuthFileHandler(report func() AuthFileReply) MemberHandler {
	return func(w http.ResponseWriter, _ *http.Request, _ membership.Member) {
		send(w, "application/json", encode(report()))
	}
}

// AuthFile asks a member about its file. Any error but ErrNoAuthFile means that the member may have any file.
func (c *Client) AuthFile(ctx context.Context, url string) (AuthFileReply, error) {
	r, err := c.send(ctx, http.MethodGet, url+AuthFilePath, http.Header{}, nil, maxSmallReply)
	switch {
	case err != nil:
		return AuthFileReply{}, err
	case r.status == http.StatusNotFound:
		return AuthFileReply{}, ErrNoAuthFile
	case r.status != http.StatusOK:
		return AuthFileReply{}, r.unexpected()
	}
	var reply AuthFileReply
	if err := json.Unmarshal(r.body, &reply); err != nil {
		return AuthFileReply{}, r.invalid("%w", err)
	}
	return reply, nil
}
