package tlsconf

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"maps"
	"slices"
	"time"
)

// Status describes a Side's files as Refresh last loaded them, and the connections that depend on them.
type Status struct {
	Own       []OwnCertificate // sorted by file
	CAs       []TrustedCA      // in the order of the file
	Untrusted []Caller         // those with open connections whose certificates are no longer trusted
	Failures  []Failure
}

// OwnCertificate is a certificate that the Side presents.
type OwnCertificate struct {
	File    string
	Leaf    *x509.Certificate
	Expires time.Time         // of the leaf, or of a certificate in its chain that expires sooner
	CA      *x509.Certificate // the trusted CA that issued it, or nil if there is none
}

// TrustedCA is a certificate in the CA file.
type TrustedCA struct {
	File    string
	Cert    *x509.Certificate
	Callers []Caller // those whose certificates lead to this CA
}

// A Caller stands for the open connections from one address with one common name.
type Caller struct {
	Name, Host  string
	Reason      string // why the certificate is not trusted, or ""
	Connections int
}

// A Failure is a file that cannot be loaded.
type Failure struct {
	File   string
	Err    error
	Effect string // a clause that says what happens meanwhile
}

// Fingerprint returns the SHA-256 fingerprint of a certificate in hexadecimal.
func Fingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
	return hex.EncodeToString(sum[:])
}

// Expiry returns when the first of the Side's own certificates expires, or the zero time if it has none.
func (s *Side) Expiry() (first time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range s.mu.own {
		if at := id.expiry(); first.IsZero() || at.Before(first) {
			first = at
		}
	}
	return first
}

func (id *identity) expiry() time.Time {
	return slices.MinFunc(id.chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

// Troubled reports whether Status would show a failure, an untrusted peer, or a certificate or CA that expires before
// the given time. It is much cheaper than Status.
func (s *Side) Troubled(before time.Time) bool {
	expires := func(cert *x509.Certificate) bool { return cert.NotAfter.Before(before) }
	own := s.Expiry()
	if !own.IsZero() && own.Before(before) || slices.ContainsFunc(s.trust.Load().cas, expires) {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isPeer() {
		for t := range s.mu.conns {
			if t.verdict.err != nil {
				return true
			}
		}
	}
	return len(s.mu.failures) > 0
}

// Status returns the Side's status. It reads no files.
func (s *Side) Status(now time.Time) (status Status) {
	type group struct {
		verdict
		name, host string
	}
	counts := map[group]int{}
	s.mu.Lock()
	for t := range s.mu.conns {
		counts[group{t.verdict, t.id.chain[0].Subject.CommonName, t.host}]++
	}
	own := maps.Clone(s.mu.own)
	status.Failures = slices.Collect(maps.Values(s.mu.failures))
	s.mu.Unlock()
	slices.SortFunc(status.Failures, func(a, b Failure) int { return cmp.Compare(a.File, b.File) })

	current := s.trust.Load()
	for _, file := range slices.Sorted(maps.Keys(own)) {
		id := own[file]
		status.Own = append(status.Own, OwnCertificate{file, id.chain[0], id.expiry(), current.verify(id, now).ca})
	}
	callers := make([][]Caller, len(current.cas))
	for g, n := range counts {
		c := Caller{Name: g.name, Host: g.host, Connections: n}
		if g.err != nil {
			c.Reason = g.err.Error()
			status.Untrusted = append(status.Untrusted, c)
		} else if i := slices.IndexFunc(current.cas, g.ca.Equal); i >= 0 {
			callers[i] = append(callers[i], c)
		}
	}
	for i, ca := range current.cas {
		status.CAs = append(status.CAs, TrustedCA{s.o.Files.TrustedCAFile, ca, merge(callers[i])})
	}
	status.Untrusted = merge(status.Untrusted)
	return status
}

// merge sorts callers and combines duplicates, which arise because a resumed session has its own copy of the CA.
func merge(callers []Caller) (merged []Caller) {
	compare := func(a, b Caller) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Host, b.Host), cmp.Compare(a.Reason, b.Reason))
	}
	slices.SortFunc(callers, compare)
	for _, c := range callers {
		if last := len(merged) - 1; last >= 0 && compare(merged[last], c) == 0 {
			merged[last].Connections += c.Connections
		} else {
			merged = append(merged, c)
		}
	}
	return merged
}
