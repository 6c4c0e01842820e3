package caller

import (
	"context"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// Client identifies the client of a call.
type Client interface {
	// Metadata returns the first value that the client sent for a key.
	Metadata(key string) (string, bool)
	Peer() *peer.Peer
}

// Metadata keys that identify the user. MetaGateway marks calls from the JSON gateway, whose certificate is
// the gateway's rather than the user's.
const (
	MetaToken         = "token"
	metaAuthorization = "authorization"
	MetaGateway       = "grpcgateway-accept"
)

// FromContext returns the client of the gRPC call that ctx belongs to.
func FromContext(ctx context.Context) Client { return contextClient{ctx} }

type contextClient struct{ ctx context.Context }

func (c contextClient) Metadata(key string) (string, bool) {
	if vs := metadata.ValueFromIncomingContext(c.ctx, key); len(vs) > 0 {
		return vs[0], true
	}
	return "", false
}

func (c contextClient) Peer() *peer.Peer {
	p, _ := peer.FromContext(c.ctx)
	return p
}

// TokenOf returns the token that a client sent, so that it can be passed on to another member. It returns "" if
// there is no token.
func TokenOf(ctx context.Context) string {
	token, _ := token(FromContext(ctx))
	return token
}

func token(c Client) (string, bool) {
	if token, ok := c.Metadata(MetaToken); ok {
		return token, true
	}
	return c.Metadata(metaAuthorization)
}

// WithToken returns a context that looks as if its client had sent the given token. If the token is empty, it
// returns ctx.
func WithToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.NewIncomingContext(ctx, metadata.Pairs(MetaToken, token))
}

// rootKey marks the contexts that AsRoot returns.
type rootKey struct{}

// AsRoot returns a context with root's permissions, for requests that the member makes on its own behalf.
func AsRoot(ctx context.Context) context.Context { return context.WithValue(ctx, rootKey{}, true) }

// InProcess is the credentials.AuthInfo of a connection that the member makes to itself on behalf of a user
// whom it has authenticated. Network connections never have this AuthInfo.
type InProcess struct {
	User string // empty if there is no user
}

// AuthType implements credentials.AuthInfo.
func (InProcess) AuthType() string { return "in-process" }
