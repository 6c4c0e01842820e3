package etcdutl

import (
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"testing"
	"time"

	"keelson/internal/base/vfs"
)

// TestCerts checks that each certificate is valid only for its purpose, and that a second run reuses the CA.
func TestCerts(t *testing.T) {
	dir := filepath.ToSlash(t.TempDir()) + "/certs"
	run := func(want int, args ...string) {
		t.Helper()
		if rc, _, stderr := onDisk(vfs.OS{}, append([]string{"certs", "--dir", dir}, args...)...); rc != want {
			t.Fatalf("certs %q: exit code %d, stderr %q; want %d", args, rc, stderr, want)
		}
	}
	run(0, "m1=10.0.0.1,m1.example.com", "root")
	ca, err := vfs.ReadFile(vfs.OS{}, dir+"/m1/ca.crt", 1<<20)
	must(t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ca)
	run(0, "root") // renewed

	for _, c := range []struct {
		name, host string
		usage      x509.ExtKeyUsage
		ok         bool
	}{
		{"m1", "10.0.0.1", x509.ExtKeyUsageServerAuth, true},
		{"m1", "m1.example.com", x509.ExtKeyUsageServerAuth, true},
		{"m1", "localhost", x509.ExtKeyUsageClientAuth, true},
		{"m1", "10.0.0.2", x509.ExtKeyUsageServerAuth, false},
		{"root", "", x509.ExtKeyUsageClientAuth, true},
		{"root", "", x509.ExtKeyUsageServerAuth, false},
	} {
		pair, err := tls.LoadX509KeyPair(dir+"/"+c.name+"/tls.crt", dir+"/"+c.name+"/tls.key")
		must(t, err)
		_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: pool, DNSName: c.host, KeyUsages: []x509.ExtKeyUsage{c.usage},
			CurrentTime: pair.Leaf.NotBefore.Add(time.Hour)})
		if (err == nil) != c.ok || pair.Leaf.Subject.CommonName != c.name {
			t.Errorf("%+v: subject %v, verification error %v; want name %q and valid = %v",
				c, pair.Leaf.Subject, err, c.name, c.ok)
		}
	}

	for _, wrong := range []string{"ca", "m1=", "=10.0.0.1", "../m1", "..", "ca.key", "10.0.0.1"} {
		run(exitArguments, wrong)
	}
	must(t, vfs.OS{}.Remove(dir+"/ca.key"))
	run(exitError, "m2=10.0.0.2") // a new authority would make all other certificates invalid
}
