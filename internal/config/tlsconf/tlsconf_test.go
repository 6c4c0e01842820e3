package tlsconf

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
)

// bench is the test fixture: a disk that holds a CA and certificates.
type bench struct {
	t      *testing.T
	fs     *memfs.Mem
	ca     *x509.Certificate
	caKey  *ecdsa.PrivateKey
	serial int64
	log    *observer.ObservedLogs
	lg     *zap.Logger
}

func newBench(t *testing.T) *bench {
	core, log := observer.New(zapcore.DebugLevel)
	b := &bench{t: t, fs: memfs.NewMem(), log: log, lg: zap.New(core)}
	b.caKey = b.key()
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "ca"},
		IsCA:                  true,
		BasicConstraintsValid: true,
		NotBefore: b.now().Add(
			-time.Hour,
		),
		NotAfter: b.now().Add(time.Hour),
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, b.caKey.Public(), b.caKey)
	b.must(err)
	b.ca, err = x509.ParseCertificate(der)
	b.must(err)
	b.write("ca.pem", "CERTIFICATE", der)
	return b
}

func (b *bench) now() time.Time { return clock.Real{}.Now() }

func (b *bench) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *bench) key() *ecdsa.PrivateKey {
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	b.must(err)
	return k
}

func (b *bench) write(name, kind string, der []byte) {
	b.must(vfs.WriteFile(b.fs, name, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
}

// issue writes NAME.pem and NAME.key, valid for srv, and returns the files.
func (b *bench) issue(name string) config.TLSFiles {
	b.serial++
	key := b.key()
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(
			b.serial,
		),
		Subject:     pkix.Name{CommonName: name},
		DNSNames:    []string{"srv", name + ".example"},
		NotBefore:   b.now().Add(-time.Hour),
		NotAfter:    b.now().Add(time.Hour),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, b.ca, key.Public(), b.caKey)
	b.must(err)
	keyDER, err := x509.MarshalECPrivateKey(key)
	b.must(err)
	b.write(name+".pem", "CERTIFICATE", der)
	b.write(name+".key", "EC PRIVATE KEY", keyDER)
	return config.TLSFiles{CertFile: name + ".pem", KeyFile: name + ".key", TrustedCAFile: "ca.pem"}
}

func (b *bench) open(f config.TLSFiles, adjust ...func(*Options)) *Side {
	b.t.Helper()
	o := Options{Endpoint: "peer", Files: f, Policy: config.Default().TLS, FS: b.fs, Logger: b.lg, ServerName: "srv"}
	for _, a := range adjust {
		a(&o)
	}
	s, err := Open(o)
	b.must(err)
	return s
}

// shake performs a handshake and returns the error at each end. The client also reads once, because in TLS 1.3
// a rejection arrives after the client's handshake has finished.
func shake(t *testing.T, server, client *tls.Config) (srv, cli *tls.Conn, srvErr, cliErr error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	done := make(chan error, 1)
	go func() {
		raw, err := l.Accept()
		if err != nil {
			done <- err
			return
		}
		srv = tls.Server(raw, server)
		if err = srv.Handshake(); err == nil {
			_, err = srv.Write([]byte("x"))
		}
		if err != nil {
			_ = srv.Close()
		}
		done <- err
	}()
	raw, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	cli = tls.Client(raw, client)
	cliErr = cli.Handshake()
	if cliErr == nil {
		_, cliErr = io.ReadFull(cli, make([]byte, 1))
	} else {
		_ = cli.Close()
	}
	srvErr = <-done
	t.Cleanup(func() { _ = cli.Close(); _ = srv.Close() })
	return srv, cli, srvErr, cliErr
}

// wantErr checks the server's error. If the expected text is empty, neither end may report an error.
func wantErr(t *testing.T, want string, srvErr, cliErr error) {
	t.Helper()
	switch {
	case want == "" && (srvErr != nil || cliErr != nil):
		t.Errorf("handshake: got server error %v and client error %v, want neither", srvErr, cliErr)
	case want != "" && (srvErr == nil || !strings.Contains(srvErr.Error(), want)):
		t.Errorf("server: %v, want %s", srvErr, want)
	case want != "" && cliErr == nil:
		t.Error("the client's handshake succeeded, want an error")
	}
}

func TestWhoIsLetIn(t *testing.T) {
	b := newBench(t)
	server, alice := b.issue("server"), b.issue("alice")
	other := newBench(t)
	other.serial = 100
	stranger := other.issue("stranger")
	for _, row := range []struct {
		name   string
		server func(*config.TLSFiles)
		client *tls.Config
		want   string
	}{
		{
			"a CA alone asks for a certificate",
			nil,
			b.open(config.TLSFiles{TrustedCAFile: "ca.pem"}).Client(),
			"client didn't provide a certificate",
		},
		{"known", nil, b.open(alice).Client(), ""},
		{"unknown CA", nil, verifyBy(b, other.open(stranger).Client()), "certificate signed by unknown authority"},
		{"allowed name", func(f *config.TLSFiles) { f.AllowedCNs = []string{"bob", "alice"} }, b.open(alice).Client(), ""},
		{
			"not an allowed name",
			func(f *config.TLSFiles) { f.AllowedCNs = []string{"bob"} },
			b.open(alice).Client(),
			"client certificate authentication failed",
		},
		{
			"allowed host",
			func(f *config.TLSFiles) { f.AllowedHostnames = []string{"x", "alice.example"} },
			b.open(alice).Client(),
			"",
		},
		{
			"not an allowed host",
			func(f *config.TLSFiles) { f.AllowedHostnames = []string{"bob.example"} },
			b.open(alice).Client(),
			"client certificate authentication failed",
		},
		{
			"no CA, no questions",
			func(f *config.TLSFiles) { f.TrustedCAFile = "" },
			b.open(config.TLSFiles{TrustedCAFile: "ca.pem"}).Client(),
			"",
		},
		{"client-cert-auth by the system's CAs", func(f *config.TLSFiles) { f.TrustedCAFile, f.ClientCertAuth = "", true }, b.open(alice).Client(), "certificate signed by unknown authority"},
		{
			"another certificate for dialling",
			nil,
			b.open(
				config.TLSFiles{
					CertFile:       "server.pem",
					KeyFile:        "server.key",
					TrustedCAFile:  "ca.pem",
					ClientCertFile: "alice.pem",
					ClientKeyFile:  "alice.key",
				},
			).Client(),
			"",
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			f := server
			if row.server != nil {
				row.server(&f)
			}
			srv, _, srvErr, cliErr := shake(t, b.open(f).Server("h2"), row.client)
			wantErr(t, row.want, srvErr, cliErr)
			if certs := srv.ConnectionState().PeerCertificates; row.want == "" && len(certs) > 0 &&
				certs[0].Subject.CommonName != "alice" {
				t.Errorf("the client's common name at the server = %q, want \"alice\"", certs[0].Subject.CommonName)
			}
		})
	}
}

// verifyBy makes a client trust the servers whose certificates b has issued.
func verifyBy(b *bench, c *tls.Config) *tls.Config {
	c.RootCAs = x509.NewCertPool()
	c.RootCAs.AddCert(b.ca)
	return c
}

func TestDiallerChecks(t *testing.T) {
	b := newBench(t)
	server, alice := b.open(b.issue("server")).Server(), b.issue("alice")
	alice.AllowedCNs = []string{"other"}
	if _, _, _, err := shake(
		t,
		server,
		b.open(alice).Client(),
	); err == nil ||
		err.Error() != "client certificate authentication failed" {
		t.Errorf("handshake with a common name that is not allowed: got error %v, want an authentication failure", err)
	}
	alice.AllowedCNs = nil
	_, _, _, err := shake(t, server, b.open(alice, func(o *Options) { o.ServerName = "elsewhere" }).Client())
	if err == nil || !strings.Contains(err.Error(), "x509: certificate is valid for srv, server.example, not elsewhere") {
		t.Errorf("handshake with the wrong server name: got error %v, want a name mismatch", err)
	}
}

func TestReload(t *testing.T) {
	b := newBench(t)
	files := b.issue("server")
	server, client := b.open(files).Server(), b.open(config.TLSFiles{TrustedCAFile: "ca.pem"}).Client()
	server.ClientAuth = tls.NoClientCert
	serial := func() int64 {
		t.Helper()
		_, cli, srvErr, cliErr := shake(t, server, client)
		wantErr(t, "", srvErr, cliErr)
		return cli.ConnectionState().PeerCertificates[0].SerialNumber.Int64()
	}
	first := serial()
	b.issue("server")
	if again := serial(); again == first {
		t.Error("the server still presents the old certificate, want the new one")
	}
	b.must(b.fs.Remove("server.key"))
	_, _, srvErr, cliErr := shake(t, server, client)
	wantErr(t, "server.key", srvErr, cliErr)
	b.must(vfs.WriteFile(b.fs, "server.key", []byte("nonsense")))
	_, _, srvErr, cliErr = shake(t, server, client)
	wantErr(t, "tls: failed to find any PEM data in key input", srvErr, cliErr)
	for _, msg := range []string{"failed to find peer cert files", "failed to create peer certificate"} {
		if n := b.log.FilterMessage(msg).FilterField(zap.String("cert-file", "server.pem")).Len(); n != 1 {
			t.Errorf("got %d log lines %q, want 1", n, msg)
		}
	}
	b.issue("server")
	serial()
}

// TestRevoked checks that a revoked certificate is rejected, even if the client resumes an earlier session.
func TestRevoked(t *testing.T) {
	b := newBench(t)
	files, alice := b.issue("server"), b.issue("alice")
	files.CRLFile = "crl"
	server, client := b.open(files).Server(), b.open(alice).Client()
	client.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	_, _, srvErr, cliErr := shake(t, server, client)
	wantErr(t, "crl", srvErr, cliErr) // without a revocation list, all clients are rejected
	resumed := false
	for _, row := range []struct {
		serials []int64
		want    string
	}{{nil, ""}, {[]int64{7}, ""}, {[]int64{7, b.serial}, "transport: certificate serial 02 revoked"}, {nil, ""}} {
		var revoked []x509.RevocationListEntry
		for _, n := range row.serials {
			revoked = append(revoked, x509.RevocationListEntry{SerialNumber: big.NewInt(n), RevocationTime: b.now()})
		}
		der, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
			Number: big.NewInt(1), RevokedCertificateEntries: revoked, ThisUpdate: b.now(), NextUpdate: b.now().Add(time.Hour),
		}, b.ca, b.caKey)
		b.must(err)
		b.must(vfs.WriteFile(b.fs, "crl", der))
		srv, _, srvErr, cliErr := shake(t, server, client)
		wantErr(t, row.want, srvErr, cliErr)
		resumed = resumed || srv.ConnectionState().DidResume
	}
	if !resumed {
		t.Error("no session was resumed")
	}
	b.must(vfs.WriteFile(b.fs, "crl", []byte("nonsense")))
	_, _, srvErr, cliErr = shake(t, server, client)
	wantErr(t, "x509: malformed crl", srvErr, cliErr)
}

func TestPolicy(t *testing.T) {
	b := newBench(t)
	files := b.issue("server")
	old := func(o *Options) {
		o.Policy = config.TLSPolicy{MaxVersion: "TLS1.2", CipherSuites: []string{"TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305"}}
	}
	_, cli, srvErr, cliErr := shake(t, b.open(files).Server("h2"), b.open(files, old).Client())
	wantErr(t, "", srvErr, cliErr)
	if cs := cli.ConnectionState(); cs.Version != tls.VersionTLS12 ||
		cs.CipherSuite != tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 {
		t.Errorf("got TLS version %#x and cipher suite %#x, want TLS 1.2 with ChaCha20-Poly1305",
			cs.Version, cs.CipherSuite)
	}
	young := b.open(files, func(o *Options) { o.Policy.MinVersion = "TLS1.3" }).Server()
	_, _, srvErr, cliErr = shake(t, young, b.open(files, old).Client())
	wantErr(t, "client offered only unsupported versions", srvErr, cliErr)
}

func TestOpenRejects(t *testing.T) {
	b := newBench(t)
	good := b.issue("server")
	b.issue("other")
	b.must(vfs.WriteFile(b.fs, "empty", nil))
	b.must(vfs.WriteFile(b.fs, "huge", make([]byte, maxFileBytes+1)))
	for _, row := range []struct {
		change func(*Options)
		want   string
	}{
		{func(o *Options) { o.Files.CertFile = "missing" }, "missing"},
		{func(o *Options) { o.Files.KeyFile = "other.key" }, "private key does not match public key"},
		{
			func(o *Options) { o.Files.ClientCertFile, o.Files.ClientKeyFile = "empty", "empty" },
			"failed to find any PEM data",
		},
		{func(o *Options) { o.Files.TrustedCAFile = "empty" }, "no certificate found in empty"},
		{func(o *Options) { o.Files.TrustedCAFile = "huge" }, "at most 1048576 expected"},
		{func(o *Options) { o.Files.TrustedCAFile = "server.key" }, "server.key: x509"},
		{func(o *Options) { o.Policy.MinVersion = "SSL3" }, "unexpected TLS version"},
		{func(o *Options) { o.Policy.CipherSuites = []string{"x"} }, "unexpected TLS cipher suite"},
	} {
		o := Options{Files: good, FS: b.fs, Logger: b.lg}
		row.change(&o)
		if _, err := Open(o); err == nil || !strings.Contains(err.Error(), row.want) {
			t.Errorf("Open: got error %v, want %q", err, row.want)
		}
	}
}

// The names type is a fake DNS resolver.
type names struct{ ptr, host map[string][]string }

var errNoSuchHost = errors.New("no such host")

func (n names) LookupAddr(_ context.Context, ip string) ([]string, error) { return find(n.ptr, ip) }
func (n names) LookupHost(_ context.Context, h string) ([]string, error)  { return find(n.host, h) }

func find(m map[string][]string, k string) ([]string, error) {
	if v := m[k]; v != nil {
		return v, nil
	}
	return nil, errNoSuchHost
}

func TestCheckAddress(t *testing.T) {
	b := newBench(t)
	s := b.open(b.issue("server"), func(o *Options) {
		o.Resolver = names{
			ptr: map[string][]string{
				"10.0.0.1": {"a.example.", "z.example."},
				"10.0.0.2": {"deep.sub.example."},
				"10.0.0.9": {"unrelated."},
			},
			host: map[string][]string{"fwd": {"10.0.0.8", "10.0.0.3"}},
		}
	})
	ip := func(s ...string) (all []net.IP) {
		for _, a := range s {
			all = append(all, net.ParseIP(a))
		}
		return all
	}
	for _, row := range []struct {
		ips    []net.IP
		dns    []string
		remote string
		want   string
	}{
		{nil, nil, "10.9.9.9:1", ""},
		{ip("10.0.0.1", "::1"), nil, "10.0.0.1:1", ""},
		{ip("10.0.0.1", "::1"), nil, "[::1]:1", ""},
		{ip("10.0.0.1"), nil, "10.0.0.2:1", "x509: certificate is valid for 10.0.0.1, not 10.0.0.2"},
		{ip("10.9.9.9"), []string{"z.example"}, "10.0.0.1:1", ""},
		{nil, []string{"*.example"}, "10.0.0.1:1", ""},
		{nil, []string{"*.sub.example"}, "10.0.0.2:1", ""},
		{nil, []string{"*"}, "10.0.0.2:1", `tls: "10.0.0.2" does not match any of DNSNames ["*"] (no such host)`},
		{nil, []string{"no", "fwd"}, "10.0.0.3:1", ""},
		{nil, []string{"fwd"}, "10.0.0.9:1", `tls: "10.0.0.9" does not match any of DNSNames ["fwd"]`},
		{nil, []string{"fwd", "no"}, "10.0.0.7:1", `tls: "10.0.0.7" does not match any of DNSNames ["fwd" "no"] (no such host)`},
		{nil, []string{"fwd"}, "pipe", "address pipe: missing port in address"},
	} {
		got := ""
		if err := s.checkAddress(
			t.Context(),
			&x509.Certificate{IPAddresses: row.ips, DNSNames: row.dns},
			row.remote,
		); err != nil {
			got = err.Error()
		}
		if got != row.want {
			t.Errorf("%v %v from %s:\n got  %q\n want %q", row.ips, row.dns, row.remote, got, row.want)
		}
	}
}

func TestRejected(t *testing.T) {
	b := newBench(t)
	files := b.issue("server")
	s := b.open(files)
	srv, _, _, _ := shake(t, s.Server(), s.Client())
	s.Rejected(srv, errors.New("because"))
	s.Rejected(srv, io.EOF)
	lines := b.log.FilterMessage("rejected connection on peer endpoint").All()
	if len(lines) != 2 || lines[0].Level != zap.WarnLevel || lines[1].Level != zap.DebugLevel {
		t.Fatalf("log = %+v, want a warning and then a debug line", lines)
	}
	var keys []string
	for _, f := range lines[0].Context {
		keys = append(keys, f.Key)
	}
	if got := strings.Join(keys, " "); got != "remote-addr server-name ip-addresses dns-names error" {
		t.Errorf("log fields = %q, want remote-addr, server-name, ip-addresses, dns-names and error", got)
	}
	if err := s.CheckAddress(t.Context(), srv); err == nil {
		t.Error("CheckAddress succeeded, want an error because the certificate does not name 127.0.0.1")
	}
}

func TestSelfSigned(t *testing.T) {
	b := newBench(t)
	o := SelfSignedOptions{
		Dir:    "d/fixtures/peer",
		Hosts:  []string{"127.0.0.1:1", "[::1]:2", "h:3", ""},
		Years:  300,
		FS:     b.fs,
		Clock:  clock.Real{},
		Logger: b.lg,
	}
	files, err := SelfSigned(o)
	b.must(err)
	s := b.open(files, func(o *Options) { o.SelfSigned = true })
	_, cli, srvErr, cliErr := shake(t, s.Server(), s.Client())
	wantErr(t, "", srvErr, cliErr)
	cert := cli.ConnectionState().PeerCertificates[0]
	if cert.NotAfter.Before(cert.NotBefore.AddDate(299, 0, 0)) {
		t.Errorf("NotAfter = %v, want at least 299 years after NotBefore", cert.NotAfter)
	}
	if len(cert.IPAddresses) != 2 || len(cert.DNSNames) != 1 || cert.Subject.Organization[0] != "etcd" || !cert.IsCA {
		t.Errorf("got IP addresses %v, DNS names %v and subject %v; want a CA of etcd with 2 addresses and 1 name",
			cert.IPAddresses, cert.DNSNames, cert.Subject)
	}
	read := func() string {
		data, err := vfs.ReadFile(b.fs, files.CertFile, maxFileBytes)
		b.must(err)
		return string(data)
	}
	before := read()
	again, err := SelfSigned(o)
	b.must(err)
	if again.CertFile != files.CertFile || read() != before {
		t.Error("SelfSigned generated a new certificate, want the existing one reused")
	}
	// Simulate a crash between writing the two files.
	b.must(b.fs.Remove(files.KeyFile))
	_, err = SelfSigned(o)
	b.must(err)
	b.open(files)
	if read() == before {
		t.Error("SelfSigned kept a certificate that does not match the key, want a new one")
	}
	o.Years = 0
	if _, err := SelfSigned(o); err == nil {
		t.Error("SelfSigned with a validity of 0 years succeeded, want an error")
	}
}

// TestUsersAreNotPeers checks that with --certs-dir, a user's certificate opens the client port but not the peer port.
func TestUsersAreNotPeers(t *testing.T) {
	b := newBench(t)
	a := Authority{Dir: "certs", Days: 1, FS: b.fs, Clock: clock.Real{}}
	b.must(a.Issue("m1", "srv"))
	b.must(a.Issue("alice"))
	b.must(b.fs.Remove("certs/" + CAKeyFileName))
	side := func(name, endpoint string) *Side {
		files, err := config.OpenCertsDir("certs/"+name, func(file string) ([]byte, error) {
			return vfs.ReadFile(b.fs, file, maxFileBytes)
		})
		b.must(err)
		return b.open(files, func(o *Options) { o.Endpoint = endpoint })
	}
	for _, row := range []struct{ client, endpoint, want string }{
		{"m1", "peer", ""},
		{"m1", "client", ""},
		{"alice", "client", ""},
		{"alice", "peer", "does not belong to a member"},
	} {
		t.Run(row.client+" as "+row.endpoint, func(t *testing.T) {
			_, _, srvErr, cliErr := shake(t, side("m1", row.endpoint).Server(), side(row.client, "client").Client())
			wantErr(t, row.want, srvErr, cliErr)
		})
	}
}
