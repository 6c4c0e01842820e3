package traffic

import (
	"cmp"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/safetext"
)

// ClientName returns "user@host". Without a user it takes the common name of the certificate.
// Without both it returns the host.
func ClientName(user string, p *peer.Peer) string {
	name := p.Addr.String()
	if host, _, err := net.SplitHostPort(name); err == nil {
		name = host
	}
	user = cmp.Or(user, CommonName(p))
	if user != "" {
		name = user + "@" + name
	}
	return safetext.Key([]byte(name))
}

// CommonName returns that of the client's certificate, "" if it has none.
func CommonName(p *peer.Peer) string {
	if info, ok := p.AuthInfo.(credentials.TLSInfo); ok && len(info.State.PeerCertificates) > 0 {
		return info.State.PeerCertificates[0].Subject.CommonName
	}
	return ""
}
