package etcdutl

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
)

// responseTimeout is how long to wait for the other members to respond.
const responseTimeout = 3 * time.Second

// ask contacts the other members to find out which of them are running. A member of another generation
// does not count, because it can never form a quorum with the given lineage.
func (r *recovering) ask(
	ctx context.Context,
	cluster string,
	lineage base.Lineage,
	members []membership.Member,
	own string,
) ([]otherMember, error) {
	expected, err := r.clusterID(cluster)
	if err != nil {
		return nil, err
	}
	// There is no need to verify the server: a forged response can only prevent a recovery.
	conf := &tls.Config{InsecureSkipVerify: true} //nolint:gosec
	if r.certFile != "" {
		cert, err := r.certificate()
		if err != nil {
			return nil, err
		}
		conf.Certificates = []tls.Certificate{cert}
	}
	transport := &http.Transport{DialContext: r.Dial, TLSClientConfig: conf}
	defer transport.CloseIdleConnections()
	client := peerapi.Client{HTTP: transport}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := r.Clock.NewTimer(responseTimeout)
	defer timer.Stop()
	others := []otherMember{}
	for _, m := range members {
		if m.ID.String() != own {
			others = append(others, otherMember{ID: m.ID.String(), Name: nameOf(m), URLs: m.PeerURLs, Learner: m.IsLearner})
		}
	}
	var asking sync.WaitGroup
	for i := range others {
		asking.Go(func() {
			for _, url := range others[i].URLs {
				_, its, err := client.Members(ctx, url)
				// If the cluster ID was lost with the raft log, any member at this URL may be one of ours.
				ours := err == nil && (its == expected || expected == 0)
				if ours {
					reply, _ := client.Generation(ctx, url) // after an error, the generation is unknown
					if reply.Lineage.Conflicts(lineage) {
						others[i].Generation = reply.Lineage.ID
						continue
					}
				}
				others[i].Reachable = others[i].Reachable || ours || isCertificateRejection(err)
			}
		})
	}
	done := make(chan struct{})
	go func() {
		asking.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-timer.C():
		cancel()
		<-done
	}
	return others, nil
}

// isCertificateRejection reports whether err is a TLS alert, which means that the server is running but did not
// accept our certificate.
func isCertificateRejection(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

func (r *recovering) certificate() (cert tls.Certificate, err error) {
	certPEM, err := vfs.ReadFile(r.FS, r.certFile, maxPlanBytes)
	if err != nil {
		return cert, err
	}
	keyPEM, err := vfs.ReadFile(r.FS, r.keyFile, maxPlanBytes)
	if err != nil {
		return cert, err
	}
	return tls.X509KeyPair(certPEM, keyPEM)
}
