package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"net"

	"google.golang.org/grpc/credentials"
)

// GRPCCredentials returns credentials for a gRPC server behind a Front. Handlers find the client's
// certificate in the peer of their context. The Front has already performed the TLS handshake.
func GRPCCredentials() credentials.TransportCredentials { return frontCredentials{} }

type frontCredentials struct{}

func (frontCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c, authInfo(c), nil
}

// authInfo returns the TLS state of a connection, or nil if it does not use TLS.
func authInfo(c net.Conn) credentials.AuthInfo {
	conn, ok := c.(*tls.Conn)
	if !ok {
		return nil
	}
	return credentials.TLSInfo{
		State:          conn.ConnectionState(),
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
	}
}

func (frontCredentials) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("these credentials are for servers")
}

func (frontCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (c frontCredentials) Clone() credentials.TransportCredentials { return c }

func (frontCredentials) OverrideServerName(string) error { return nil }
