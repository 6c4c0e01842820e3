package config

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

// parseWithCerts is like parse, on a machine that has a certificate directory called "certs".
func parseWithCerts(args string) (Config, Outcome) {
	return Parse(Input{Args: strings.Fields(args), ReadFile: func(name string) ([]byte, error) {
		if filepath.Dir(name) != "certs" {
			return nil, fs.ErrNotExist
		}
		return nil, nil
	}})
}

func TestCertsDir(t *testing.T) {
	c, out := parseWithCerts("--certs-dir certs --peer-cert-allowed-cn m1 --client-cert-auth")
	if out.Err != nil {
		t.Fatal(out.Err)
	}
	want := filepath.FromSlash("certs/tls.crt certs/tls.key certs/ca.crt true")
	for side, f := range map[string]TLSFiles{"client": c.ClientTLS, "peer": c.PeerTLS} {
		if got := fmt.Sprintf("%s %s %s %v", f.CertFile, f.KeyFile, f.TrustedCAFile, f.ClientCertAuth); got != want {
			t.Errorf("%s files and verification = %s, want %s", side, got, want)
		}
	}
	if len(c.PeerTLS.AllowedCNs) != 1 {
		t.Errorf("allowed peer names = %q, want the one that was given", c.PeerTLS.AllowedCNs)
	}
}

func TestCertsDirURLs(t *testing.T) {
	for args, want := range map[string]string{ // the two listeners, the advertised client URLs and the initial cluster
		"":         "https://localhost:2380 https://localhost:2379 https://localhost:2379 default=https://localhost:2380",
		"--name m": "https://localhost:2380 https://localhost:2379 https://localhost:2379 m=https://localhost:2380",

		"--listen-peer-urls https://0.0.0.0:7": "https://0.0.0.0:7 https://localhost:2379 https://localhost:2379 default=https://h:7",
		"--peers https://h:7":                  "https://0.0.0.0:7 https://0.0.0.0:2379 https://h:2379 default=https://h:7",

		"--listen-client-urls http://[::1]:1 --advertise-client-urls http://a:1": "https://localhost:2380 http://[::1]:1 http://a:1 default=https://localhost:2380",
	} {
		c, out := parseWithCerts("--certs-dir certs " + args)
		if c.WantsDefaultHost() {
			c = c.UseDefaultHost("h")
		}
		c = c.At("https://h:7")
		got := fmt.Sprintf("%s %s %s %s", c.Listen.Peer, c.Listen.Client, c.Advertise.Client, c.Cluster.Initial)
		if out.Err != nil || got != want {
			t.Errorf("URLs with %q = %s, %v; want %s", args, got, out.Err, want)
		}
	}
}

func TestCertsDirRejections(t *testing.T) {
	for args, want := range map[string]string{
		"--certs-dir other":                          "tls.crt does not exist",
		"--certs-dir certs --cert-file c":            "cannot be used with --cert-file",
		"--certs-dir certs --peer-trusted-ca-file c": "cannot be used with --peer-trusted-ca-file",
		"--certs-dir certs --peer-auto-tls":          "cannot be used with --peer-auto-tls",
		"--certs-dir certs --client-cert-auth=false": "cannot be used with --client-cert-auth",
	} {
		_, out := parseWithCerts(args)
		if out.Err == nil || !strings.Contains(out.Err.Error(), want) {
			t.Errorf("parse(%q): got error %v, want %q", args, out.Err, want)
		}
	}
}
