package app

import (
	"context"
	"fmt"
	"strings"
	"time"

	"keelson/internal/base"
	"keelson/internal/config/tlsconf"
	"keelson/internal/telemetry/observability"
)

const (
	certificateCheck   = time.Hour
	certificateWarning = 30 * 24 * time.Hour
)

// watchCertificates periodically checks the expiry of the member's certificates until ctx is done. It rereads
// the certificates each time because they can be replaced while the member runs.
func (n *Node) watchCertificates(ctx context.Context) {
	t := n.out.Clock.NewTicker(certificateCheck)
	defer t.Stop()
	for {
		n.out.Metrics.Guard.Run("certificates", n.checkCertificates)
		select {
		case <-t.C():
		case <-ctx.Done():
			return
		}
	}
}

func (n *Node) checkCertificates() {
	n.member.reporter.certificateExpiry.Store(n.tls.firstExpiry())
	// The text changes each day.
	sentence := n.tls.ending(n.out.Clock.Now(), n.out.Metrics)
	if n.member.Server.Health.SetProblem(base.ProblemCertificate, sentence) && sentence != "" {
		n.out.Logger.Warn(sentence + ": replace it")
	}
}

// ending describes the member's certificates that have expired or will expire soon. It returns "" if there are
// none.
func (s sides) ending(now time.Time, m *observability.Metrics) string {
	var all []string
	for _, own := range []struct {
		endpoint string
		side     *tlsconf.Side
	}{{"client", s.client}, {"peer", s.peer}} {
		if own.side == nil || !own.side.Showing() {
			continue
		}
		file, at, err := own.side.Ends()
		if err != nil {
			continue // every handshake already logs this error
		}
		m.CertificateEnds(own.endpoint, at)
		left := at.Sub(now)
		days := int(left.Abs() / (24 * time.Hour))
		switch {
		case left <= 0:
			all = append(all, fmt.Sprintf("the certificate in %s ended %d days ago", file, days))
		case left < certificateWarning:
			all = append(all, fmt.Sprintf("the certificate in %s ends in %d days", file, days))
		}
	}
	return strings.Join(all, "; ")
}
