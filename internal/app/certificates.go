package app

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/config/tlsconf"
)

const (
	// certificateWarning is how long before its expiry a certificate or a CA is reported.
	certificateWarning = 30 * 24 * time.Hour
	// maxTLSClauses limits the text of a problem, because a CA file may be a bundle of hundreds.
	maxTLSClauses = 4
	// maxTLSCallers limits the callers that TLSStatus lists for each CA. The rest are only counted.
	maxTLSCallers = 100
)

// watchTLS reloads the node's TLS files until the returned function is called. If serving is set, the node has a member
// and a gRPC server, so it also reports problems and drains connections. The work has its own goroutine, because the
// file system may stall.
func (n *Node) watchTLS(serving bool) (stop func()) {
	if !slices.ContainsFunc(n.tls.all(), namedSide.Watches) {
		return func() {}
	}
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		t := n.out.Clock.NewTicker(tlsconf.RefreshInterval)
		defer t.Stop()
		for {
			if serving {
				n.out.Metrics.Guard.Run("certificates", n.reportTLS)
			}
			select {
			case <-t.C():
			case <-quit:
				return
			}
			n.out.Metrics.Guard.Run("certificates", func() { n.refreshTLS(serving) })
		}
	}()
	return func() {
		close(quit)
		<-done
	}
}

func (n *Node) refreshTLS(serving bool) {
	for _, side := range n.tls.all() {
		r := side.Refresh(n.out.Clock.Now())
		n.out.Metrics.TLSReloadFailures(side.name, r.Failures)
		if serving && len(r.Drain) > 0 {
			n.grpc.Drain(r.Drain)
		}
	}
}

// reportTLS updates the member's problems and metrics that concern TLS.
func (n *Node) reportTLS() {
	var first int64
	for _, side := range n.tls.all() {
		at := side.Expiry()
		if at.IsZero() {
			continue
		}
		n.out.Metrics.CertificateEnds(side.name, at)
		if first == 0 || at.UnixMilli() < first {
			first = at.UnixMilli()
		}
	}
	n.member.reporter.certificateExpiry.Store(first)
	expiring, broken := n.tls.problems(n.out.Clock.Now())
	n.setTLSProblem(base.ProblemCertificate, expiring)
	n.setTLSProblem(base.ProblemTLSFiles, broken)
}

func (n *Node) setTLSProblem(kind base.ProblemKind, text string) {
	changed := n.member.Server.Health.SetProblem(kind, text)
	if changed && text != "" {
		n.out.Logger.Warn(text + `; see "etcdctl tls status"`)
	}
}

// namedSide is a Side with its name, "client" or "peer".
type namedSide struct {
	name string
	*tlsconf.Side
}

func (s sides) all() (all []namedSide) {
	if s.client != nil {
		all = append(all, namedSide{"client", s.client})
	}
	return append(all, namedSide{"peer", s.peer})
}

// track returns the function that registers a listener's connections with a side.
func (s sides) track(side *tlsconf.Side) func(*tls.Conn) func() {
	return func(c *tls.Conn) func() { return side.Track(c, s.clock.Now()) }
}

// problems describes the certificates and CAs that have expired or will expire soon, and what is wrong with the files.
// Each text is empty if there is nothing to report.
func (s sides) problems(now time.Time) (expiring, broken string) {
	horizon := now.Add(certificateWarning)
	if !slices.ContainsFunc(s.all(), func(side namedSide) bool { return side.Troubled(horizon) }) {
		return "", ""
	}
	var expiries, failures []string
	var cas []tlsconf.TrustedCA
	used := map[string]bool{} // by fingerprint, because both sides may trust the same CA
	for _, side := range s.all() {
		status := side.Status(now)
		for _, own := range status.Own {
			if own.CA != nil {
				used[tlsconf.Fingerprint(own.CA)] = true
			}
			if own.Expires.Before(horizon) {
				expiries = append(expiries, "the certificate in "+own.File+" "+describeExpiry(own.Expires.Sub(now)))
			}
		}
		for _, ca := range status.CAs {
			if len(ca.Callers) > 0 {
				used[tlsconf.Fingerprint(ca.Cert)] = true
			}
		}
		cas = append(cas, status.CAs...)
		for _, f := range status.Failures {
			failures = append(failures, fmt.Sprintf("%s cannot be loaded (%v), so %s", f.File, f.Err, f.Effect))
		}
		if side.name != "peer" {
			continue
		}
		for _, c := range status.Untrusted {
			failures = append(failures, fmt.Sprintf("the peer %q at %s is still connected with a certificate that is %s",
				c.Name, cmp.Or(c.Host, "a Unix socket"), c.Reason))
		}
	}
	for _, ca := range cas {
		if !ca.Cert.NotAfter.Before(horizon) {
			continue
		}
		fingerprint := tlsconf.Fingerprint(ca.Cert)
		text := fmt.Sprintf("the CA %q (%.6s) in %s %s",
			certificateName(ca.Cert), fingerprint, ca.File, describeExpiry(ca.Cert.NotAfter.Sub(now)))
		if !used[fingerprint] {
			text += ", but nothing on this member uses it any more, so it can be dropped from the file"
		}
		expiries = append(expiries, text)
	}
	return joinClauses(expiries), joinClauses(failures)
}

// describeExpiry returns a phrase such as "expires in 3 days". It changes at most once a day, because each change is
// logged.
func describeExpiry(left time.Duration) string {
	days := int(left.Abs() / (24 * time.Hour))
	span := fmt.Sprintf("%d days", days)
	switch days {
	case 0:
		span = "less than a day"
	case 1:
		span = "1 day"
	}
	if left <= 0 {
		return "expired " + span + " ago"
	}
	return "expires in " + span
}

// joinClauses joins the distinct clauses. Duplicates arise when both sides use the same files.
func joinClauses(clauses []string) string {
	var distinct []string
	for _, clause := range clauses {
		if !slices.Contains(distinct, clause) {
			distinct = append(distinct, clause)
		}
	}
	if more := len(distinct) - maxTLSClauses; more > 0 {
		distinct = append(distinct[:maxTLSClauses], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(distinct, "; ")
}

func certificateName(cert *x509.Certificate) string {
	return cmp.Or(cert.Subject.CommonName, cert.Subject.String())
}

// tlsReporter serves Operations.TLSStatus.
type tlsReporter struct{ node *Node }

// TLSStatus implements rpc.Operations.
func (r tlsReporter) TLSStatus(
	ctx context.Context,
	_ *keelsonv1.TLSStatusRequest,
) (*keelsonv1.TLSStatusResponse, error) {
	n := r.node
	if err := n.member.Server.Callers().CheckRoot(ctx); err != nil {
		return nil, err
	}
	now := n.out.Clock.Now()
	response := &keelsonv1.TLSStatusResponse{
		MemberId: uint64(n.member.ID()), MemberName: n.cfg.Name, UnixMs: now.UnixMilli(),
	}
	for _, side := range n.tls.all() {
		if side.Watches() {
			response.Sides = append(response.Sides, describeSide(side.name, side.Status(now)))
		}
	}
	return response, nil
}

func describeSide(name string, status tlsconf.Status) *keelsonv1.TLSSide {
	side := &keelsonv1.TLSSide{Name: name, Untrusted: describeCallers(status.Untrusted)}
	for _, own := range status.Own {
		c := describeCertificate(own.File, own.Leaf, own.Expires)
		if own.CA != nil {
			c.IssuerFingerprint = tlsconf.Fingerprint(own.CA)
		}
		side.Certificates = append(side.Certificates, c)
	}
	for _, ca := range status.CAs {
		side.TrustedCas = append(side.TrustedCas, &keelsonv1.TrustedCA{
			Certificate: describeCertificate(ca.File, ca.Cert, ca.Cert.NotAfter),
			Connections: describeCallers(ca.Callers),
		})
	}
	for _, f := range status.Failures {
		side.Failures = append(side.Failures, &keelsonv1.TLSFailure{
			File: validText(f.File), Error: validText(f.Err.Error()), Effect: f.Effect,
		})
	}
	return side
}

func describeCertificate(file string, cert *x509.Certificate, expires time.Time) *keelsonv1.TLSCertificate {
	return &keelsonv1.TLSCertificate{
		File:          validText(file),
		Name:          validText(certificateName(cert)),
		Fingerprint:   tlsconf.Fingerprint(cert),
		ExpiresUnixMs: expires.UnixMilli(),
		Issuer:        validText(cmp.Or(cert.Issuer.CommonName, cert.Issuer.String())),
	}
}

func describeCallers(callers []tlsconf.Caller) *keelsonv1.TLSConnections {
	all := &keelsonv1.TLSConnections{}
	for _, c := range callers {
		all.Count += int64(c.Connections)
		if len(all.Callers) < maxTLSCallers {
			all.Callers = append(all.Callers, &keelsonv1.TLSCaller{
				Name: validText(c.Name), Address: c.Host, Connections: int64(c.Connections), Reason: c.Reason,
			})
		}
	}
	return all
}

// validText makes a text fit for a protobuf string, which must be UTF-8.
func validText(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }
