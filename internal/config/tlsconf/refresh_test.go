package tlsconf

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"slices"
	"testing"
	"time"

	"keelson/internal/base/vfs"
)

// rotation is a server that trusts the CA of its own bench, and a second CA to change to.
type rotation struct {
	*bench
	next   *bench
	side   *Side
	server *tls.Config
	clock  time.Time
}

func newRotation(t *testing.T, endpoint string) *rotation {
	r := &rotation{bench: newBench(t), next: newBench(t)}
	files := r.issue("server")
	files.TrustedCAFile, files.CRLFile = "trusted.pem", "crl"
	r.put("trusted.pem", r.caPEM())
	r.revoke()
	r.side = r.open(files, func(o *Options) { o.Endpoint = endpoint })
	r.server, r.clock = r.side.Server(), r.now()
	r.advance(2)
	return r
}

func (b *bench) caPEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: b.ca.Raw})
}

func (r *rotation) put(name string, parts ...[]byte) {
	r.must(vfs.WriteFile(r.fs, name, slices.Concat(parts...)))
}

func (r *rotation) revoke(serials ...int64) {
	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: r.now(), NextUpdate: r.now().Add(time.Hour)}
	for _, n := range serials {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: big.NewInt(n), RevocationTime: r.now()})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, r.ca, r.caKey)
	r.must(err)
	r.put("crl", der)
}

// advance calls Refresh once for each of the next seconds, and returns the sum of the results.
func (r *rotation) advance(seconds int) (all Refreshed) {
	for range seconds {
		r.clock = r.clock.Add(RefreshInterval)
		one := r.side.Refresh(r.clock)
		all.Failures += one.Failures
		all.Drain = append(all.Drain, one.Drain...)
	}
	return all
}

// clientOf returns a client with a certificate from the given CA. It keeps its sessions.
func (r *rotation) clientOf(issuer *bench, name string) *tls.Config {
	c := issuer.open(issuer.issue(name)).Client()
	c.RootCAs = x509.NewCertPool()
	c.RootCAs.AddCert(r.ca)
	c.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	return c
}

// handshake returns the server's end of a new connection, which is not tracked yet.
func (r *rotation) handshake(client *tls.Config) *tls.Conn {
	r.t.Helper()
	srv, _, srvErr, cliErr := shake(r.t, r.server, client)
	wantErr(r.t, "", srvErr, cliErr)
	return srv
}

func (r *rotation) connect(client *tls.Config) *tls.Conn {
	r.t.Helper()
	c := r.handshake(client)
	r.side.Track(c, r.now())
	return c
}

func (r *rotation) wantRejected(client *tls.Config) {
	r.t.Helper()
	_, _, srvErr, cliErr := shake(r.t, r.server, client)
	wantErr(r.t, "unknown authority", srvErr, cliErr)
}

func (r *rotation) wantClosed(when string, want int, conns ...*tls.Conn) {
	r.t.Helper()
	got := 0
	for _, c := range conns {
		if errors.Is(c.SetDeadline(time.Time{}), net.ErrClosed) {
			got++
		}
	}
	if got != want {
		r.t.Errorf("%s: %d of %d connections are closed, want %d", when, got, len(conns), want)
	}
}

func TestRotation(t *testing.T) {
	r := newRotation(t, "client")
	alice, bob := r.clientOf(r.bench, "alice"), r.clientOf(r.next, "bob")
	var old []*tls.Conn
	for range 8 {
		old = append(old, r.connect(alice))
	}
	dialing := r.side.SharedClient()
	r.put("trusted.pem", r.caPEM(), r.next.caPEM(), []byte("# a comment\n"))
	r.advance(1)
	r.wantRejected(bob) // One reading is not enough.
	r.advance(1)
	kept, late := r.connect(bob), r.handshake(alice)
	if !old[7].ConnectionState().DidResume || !late.ConnectionState().DidResume {
		t.Error("the sessions were not resumed, want them resumed both before and after a CA is added")
	}
	if r.side.SharedClient() == dialing || r.side.SharedClient().RootCAs.Equal(dialing.RootCAs) {
		t.Error("SharedClient has the same CAs after a CA was added, want a new configuration")
	}
	cas := r.side.Status(r.clock).CAs
	for i, want := range []Caller{{"alice", "127.0.0.1", "", 8}, {"bob", "127.0.0.1", "", 1}} {
		if !slices.Equal(cas[i].Callers, []Caller{want}) {
			t.Errorf("callers of CA %d: got %v, want %v", i, cas[i].Callers, want)
		}
	}

	r.put("trusted.pem", r.next.caPEM())
	if drained := r.advance(2).Drain; len(drained) != 1 {
		t.Errorf("%d of 8 connections were drained in the first second, want 1", len(drained))
	}
	r.wantRejected(alice) // although she has a session to resume
	r.wantClosed("at once", 0, old...)
	r.side.Track(late, r.clock)
	r.advance(5)
	r.wantClosed("after 5 seconds", 4, old...)
	r.wantClosed("a handshake that overlapped the change", 1, late)
	r.advance(5)
	r.wantClosed("after 10 seconds", 8, old...)
	r.wantClosed("the new CA's client", 0, kept)
}

func TestBadCAFileChangesNothing(t *testing.T) {
	r := newRotation(t, "client")
	alice := r.clientOf(r.bench, "alice")
	conn := r.connect(alice)
	own, other := r.caPEM(), r.next.caPEM()
	for name, damage := range map[string]func(){
		"missing":             func() { r.must(r.fs.Remove("trusted.pem")) },
		"empty":               func() { r.put("trusted.pem") },
		"cut off":             func() { r.put("trusted.pem", other, own[:100]) },
		"cut off in a header": func() { r.put("trusted.pem", other, own[:4]) },
		"damaged at first":    func() { r.put("trusted.pem", own[:100], []byte("\n"), other) },
	} {
		damage()
		if got := r.advance(15).Failures; got != 1 || !r.side.Troubled(r.clock) {
			t.Errorf("%s: got %d failures, want 1 that is reported", name, got)
		}
		r.wantClosed(name, 0, conn, r.handshake(alice))
		r.put("trusted.pem", own)
		r.advance(2)
		if got := r.side.Status(r.clock).Failures; len(got) > 0 {
			t.Errorf("%s: got the failures %v after the repair, want none", name, got)
		}
	}
}

func TestUndoneMistakeClosesNothing(t *testing.T) {
	r := newRotation(t, "client")
	conn := r.connect(r.clientOf(r.bench, "alice"))
	r.put("trusted.pem", r.next.caPEM())
	r.advance(2)
	r.put("trusted.pem", r.caPEM())
	r.advance(15)
	r.wantClosed("after the file was restored", 0, conn)
}

func TestRevocationClosesButExpiryDoesNot(t *testing.T) {
	r := newRotation(t, "client")
	alice, bob := r.connect(r.clientOf(r.bench, "alice")), r.connect(r.clientOf(r.bench, "bob"))
	r.clock = r.clock.Add(48 * time.Hour)
	r.revoke(r.serial)
	r.advance(12)
	r.wantClosed("expired", 0, alice)
	r.wantClosed("revoked", 1, bob)
}

func TestPeersAreReportedButNotClosed(t *testing.T) {
	r := newRotation(t, "peer")
	m2, m3 := r.connect(r.clientOf(r.bench, "m2")), r.connect(r.clientOf(r.bench, "m3"))
	r.put("trusted.pem", r.next.caPEM())
	if drained := r.advance(15).Drain; len(drained) > 0 {
		t.Errorf("%d peer connections were drained, want none", len(drained))
	}
	r.wantClosed("peers", 0, m2, m3)
	wantUntrusted := func(want ...string) {
		t.Helper()
		var got []string
		for _, c := range r.side.Status(r.clock).Untrusted {
			got = append(got, c.Name)
		}
		if !slices.Equal(got, want) || r.side.Troubled(r.clock) != (len(want) > 0) {
			t.Errorf("untrusted peers: got %q, want %q; Troubled = %t", got, want, r.side.Troubled(r.clock))
		}
	}
	wantUntrusted("m2", "m3")
	// A new certificate says nothing about the other connections from that name or address.
	r.connect(r.clientOf(r.next, "m2"))
	r.connect(r.clientOf(r.next, "renamed"))
	wantUntrusted("m2", "m3")
	want := []Caller{{"m2", "127.0.0.1", "", 1}, {"renamed", "127.0.0.1", "", 1}}
	if got := r.side.Status(r.clock).CAs[0].Callers; !slices.Equal(got, want) {
		t.Errorf("callers of the new CA: got %v, want %v", got, want)
	}
}

func TestStillTrusts(t *testing.T) {
	r := newRotation(t, "client")
	now := func() time.Time { return r.clock }
	aliceConn, bobConn := r.handshake(r.clientOf(r.bench, "alice")), r.handshake(r.clientOf(r.bench, "bob"))
	r.clock = r.clock.Add(48 * time.Hour)
	alice, bob := r.side.StillTrusts(aliceConn.ConnectionState(), now), r.side.StillTrusts(bobConn.ConnectionState(), now)
	nobody := r.side.StillTrusts(tls.ConnectionState{}, now)
	check := func(when string, want ...bool) {
		t.Helper()
		r.advance(2)
		if got := []bool{alice(), bob(), nobody()}; !slices.Equal(got, want) {
			t.Errorf("%s: trust in alice, bob and a client without a certificate = %v, want %v", when, got, want)
		}
	}
	check("after the certificates expired", true, true, true)
	r.revoke(r.serial)
	check("after bob was revoked", true, false, true)
	r.put("trusted.pem", r.next.caPEM())
	check("after the CA was removed", false, false, true)
}
