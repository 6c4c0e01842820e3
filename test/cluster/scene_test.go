package cluster

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A scene is the cluster in which an incident happens. Its members run without --peers, so nothing repairs them but
// the operator.
type scene struct {
	*fleet
	began     time.Time
	reachable []*machine // the operator's endpoints
	env       []string   // the operator's other settings
	victims   []*machine
	console   *consoleSession

	// Only some incidents have these.
	faults     *links
	disks      map[*machine]*disk
	ca         *x509.Certificate
	key        *ecdsa.PrivateKey // of the CA and of all members
	stopGreedy func()
}

// newScene starts three members, after the given function, which may be nil, has adapted them.
func newScene(t *testing.T, prepare func(*scene)) *scene {
	s := &scene{fleet: newFleet(t, 3), began: time.Now(), disks: map[*machine]*disk{}}
	s.reachable = s.machines
	if prepare != nil {
		prepare(s)
	}
	var peers []string
	for _, m := range s.machines {
		peers = append(peers, m.name+"="+s.url(m.at.peerAddr))
	}
	for _, m := range s.machines {
		m.flags = append([]string{
			"--initial-cluster=" + strings.Join(peers, ","),
			"--initial-advertise-peer-urls=" + s.url(m.at.peerAddr),
			"--advertise-client-urls=" + s.url(m.at.clientAddr),
		}, m.flags...)
	}
	s.start(s.machines...)
	return s
}

// recordWrites writes new keys in the background, and returns once a write is acknowledged. The returned function
// waits for one more, and then checks that every member has all writes that were acknowledged.
func (s *scene) recordWrites() (check func()) {
	var mu sync.Mutex
	var acknowledged []string
	count := func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(acknowledged)
	}
	awaitWrite := func() {
		before := count()
		s.await("a write is acknowledged", func() error {
			if count() == before {
				return fmt.Errorf("there are still only %d", before)
			}
			return nil
		})
	}
	cli, attempts := s.client(s.reachable...), 0
	stop := sync.OnceFunc(s.repeat("the writer runs", 100*time.Millisecond, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, oneTry)
		defer cancel()
		attempts++
		key := fmt.Sprint("written/", attempts)
		if _, err := cli.Put(ctx, key, valueOf(key)); err == nil {
			mu.Lock()
			defer mu.Unlock()
			acknowledged = append(acknowledged, key)
		}
		return nil
	}))
	s.t.Cleanup(stop)
	awaitWrite()
	return func() {
		awaitWrite()
		stop()
		for _, m := range s.machines {
			stored := s.readAll(m, "written/")
			isStored := func(key string) bool { return stored[key] == valueOf(key) }
			lost := slices.DeleteFunc(slices.Clone(acknowledged), isStored)
			if len(lost) > 0 {
				s.t.Errorf("%s lacks %d of %d acknowledged writes, want none: %q", m.name, len(lost), count(), lost)
			}
		}
	}
}

func (s *scene) readAll(m *machine, prefix string) map[string]string {
	values := map[string]string{}
	s.retry(m.name+" serves a read", []*machine{m}, func(ctx context.Context, cli *clientv3.Client) error {
		resp, err := cli.Get(ctx, prefix, clientv3.WithPrefix())
		if err != nil {
			return err
		}
		for _, kv := range resp.Kvs {
			values[string(kv.Key)] = string(kv.Value)
		}
		return nil
	})
	return values
}

const year = 365 * 24 * time.Hour

// enableTLS gives each member a certificate for its clients and its peers.
func enableTLS(s *scene) {
	var err error
	s.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.must(err)
	der, err := x509.MarshalECPrivateKey(s.key)
	s.must(err)
	keyFile, caFile := filepath.Join(s.dir, "key.pem"), filepath.Join(s.dir, "ca.pem")
	s.writePEM(keyFile, "EC PRIVATE KEY", der)

	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "CA"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(2 * year),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err = x509.CreateCertificate(rand.Reader, template, template, s.key.Public(), s.key)
	s.must(err)
	s.ca, err = x509.ParseCertificate(der)
	s.must(err)
	s.writePEM(caFile, "CERTIFICATE", der)

	s.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	s.tls.RootCAs.AddCert(s.ca)
	s.env = append(s.env, "ETCDCTL_CACERT="+caFile)
	s.flags = append(s.flags, "--cert-file=member.pem", "--key-file="+keyFile,
		"--peer-cert-file=member.pem", "--peer-key-file="+keyFile, "--peer-trusted-ca-file="+caFile)
	for _, m := range s.machines {
		s.issueCertificate(m, year)
	}
}

func (s *scene) issueCertificate(m *machine, lifetime time.Duration) {
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{CommonName: m.name}, NotBefore: s.ca.NotBefore, NotAfter: time.Now().Add(lifetime),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, s.ca, s.key.Public(), s.key)
	s.must(err)
	s.writePEM(filepath.Join(m.home, "member.pem"), "CERTIFICATE", der)
}

// writePEM replaces a file atomically.
func (s *scene) writePEM(path, kind string, der []byte) {
	s.must(os.WriteFile(path+".new", pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
	s.must(os.Rename(path+".new", path))
}
