package traffic

import (
	"cmp"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/safetext"
)

// ClientName returns "user@host". If the user argument is empty, it uses the common name of the client's
// certificate,
// and if there is no common name either, it returns only the host.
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

// CommonName returns the common name of the client's certificate, or "" if there is none.
func CommonName(p *peer.Peer) string {
	if info, ok := p.AuthInfo.(credentials.TLSInfo); ok && len(info.State.PeerCertificates) > 0 {
		return info.State.PeerCertificates[0].Subject.CommonName
	}
	return ""
}
