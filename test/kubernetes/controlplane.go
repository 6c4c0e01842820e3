package kubernetes

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	token = "test-token"
	// Patience limits each wait. It should expire only if something hangs.
	Patience = 3 * time.Minute
)

// Unavailable skips a test that cannot run on this machine, or fails it if KEELSON_REQUIRE_KUBERNETES=1.
func Unavailable(t testing.TB, reason string) {
	t.Helper()
	if os.Getenv("KEELSON_REQUIRE_KUBERNETES") == "1" {
		t.Fatal(reason)
	}
	t.Skip(reason)
}

// A ControlPlane is the configuration of an API server, and an administrator's client for it. The caller starts the
// programs.
type ControlPlane struct {
	APIServerFlags []string // for kube-apiserver
	Kubeconfig     string   // the path of the file that lets other programs connect

	url    string
	client *http.Client
}

// NewControlPlane writes into dir the files of an API server that listens on address and stores its objects at
// storeURL.
func NewControlPlane(dir, address, storeURL string) (*ControlPlane, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, err
	}
	keyFile, tokenFile := filepath.Join(dir, "key.pem"), filepath.Join(dir, "tokens")
	p := &ControlPlane{
		APIServerFlags: []string{
			"--etcd-servers", storeURL, "--cert-dir", dir,
			"--bind-address", host, "--secure-port", port, "--permit-address-sharing",
			"--advertise-address=192.0.2.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24",
			"--token-auth-file", tokenFile, "--service-account-issuer=https://example.com",
			"--service-account-key-file", keyFile, "--service-account-signing-key-file", keyFile,
		},
		Kubeconfig: filepath.Join(dir, "kubeconfig"),
		url:        "https://" + address,
		client:     &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}},
	}
	for path, content := range map[string][]byte{
		keyFile:   pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}),
		tokenFile: []byte(token + ",admin,admin,system:masters\n"),
		p.Kubeconfig: fmt.Appendf(nil, `{"apiVersion": "v1", "kind": "Config", "current-context": "c",
			"clusters": [{"name": "c", "cluster": {"server": %q, "insecure-skip-tls-verify": true}}],
			"users": [{"name": "u", "user": {"token": %q}}],
			"contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]}`, p.url, token),
	} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// ControllerFlags returns the flags that kube-controller-manager and kube-scheduler have in common.
func (p *ControlPlane) ControllerFlags() []string {
	return []string{
		"--kubeconfig", p.Kubeconfig, "--leader-elect=false", "--secure-port=0",
		"--kube-api-qps=200", "--kube-api-burst=200",
	}
}

// Open sends a request and returns the body of a successful response, which the caller must close. The request's
// body is JSON; for PATCH it is a merge patch.
func (p *ControlPlane) Open(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(ctx, method, p.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := p.client.Do(r)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body) // the status is enough if the body is unreadable
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return response.Body, nil
}

// Request is like [ControlPlane.Open], but reads the whole response, and gives up after [Patience].
func (p *ControlPlane) Request(method, path, body string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	response, err := p.Open(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer response.Close()
	return io.ReadAll(response)
}

// Poll calls check until it succeeds. If that takes longer than limit, Poll returns the last error.
func Poll(limit time.Duration, check func() error) error {
	poll := time.NewTicker(200 * time.Millisecond)
	defer poll.Stop()
	deadline := time.After(limit)
	for {
		err := check()
		if err == nil {
			return nil
		}
		select {
		case <-poll.C:
		case <-deadline:
			return err
		}
	}
}
