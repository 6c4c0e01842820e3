package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/config"
	"keelson/internal/config/tlsconf"
)

// discovery holds the settings for finding the members through SRV records.
type discovery struct {
	domain, name string // no discovery without a domain
	insecure     bool
	caFile       string // verifies https endpoints
}

// found is a discovered endpoint and its SRV record.
type found struct {
	endpoint string // with scheme
	srv      net.SRV
}

// discover looks up
//
//	_etcd-client-ssl[-name]._tcp.<domain>   members with https
//	_etcd-client[-name]._tcp.<domain>       members with http
//
// and by default keeps only endpoints with TLS and a certificate for the domain.
func discover(ctx context.Context, sys System, d discovery, lg *zap.Logger) ([]found, error) {
	if d.domain == "" {
		return nil, nil
	}
	var all []found
	var failures []error
	for _, q := range []struct{ scheme, service string }{{"https", "etcd-client-ssl"}, {"http", "etcd-client"}} {
		if d.name != "" {
			q.service += "-" + d.name
		}
		_, records, err := sys.LookupSRV(ctx, q.service, "tcp", d.domain)
		if err != nil {
			failures = append(failures, err)
			continue
		}
		for _, r := range records {
			target := strings.TrimSuffix(r.Target, ".")
			all = append(all, found{
				endpoint: q.scheme + "://" + net.JoinHostPort(target, strconv.Itoa(int(r.Port))),
				srv:      net.SRV{Target: target, Port: r.Port, Priority: r.Priority, Weight: r.Weight},
			})
		}
	}
	if len(failures) == 2 {
		return nil, fmt.Errorf("dns lookup errors: %w and %w", failures[0], failures[1])
	}
	where := zap.String("srv-server", d.domain)
	lg.Info("discovered cluster from SRV", where, zap.Strings("endpoints", endpointsOf(all)))
	if d.insecure {
		return all, nil
	}
	lg.Info("validating discovered SRV endpoints", where, zap.Strings("endpoints", endpointsOf(all)))
	good, err := validate(ctx, sys, d, all, lg)
	if err != nil {
		lg.Warn("failed to validate discovered endpoints", where, zap.Strings("endpoints", endpointsOf(good)), zap.Error(err))
	} else {
		lg.Info("using validated discovered SRV endpoints", where, zap.Strings("endpoints", endpointsOf(good)))
	}
	return good, nil
}

func endpointsOf(all []found) []string {
	out := make([]string, len(all))
	for i, f := range all {
		out[i] = f.endpoint
	}
	return out
}

// validationTimeout is the time limit for a connection that is made to check a certificate.
const validationTimeout = 5 * time.Second

// validate returns the endpoints that present a valid certificate.
func validate(ctx context.Context, sys System, d discovery, all []found, lg *zap.Logger) ([]found, error) {
	side, err := tlsconf.Open(tlsconf.Options{
		Endpoint: "client", Files: config.TLSFiles{TrustedCAFile: d.caFile}, ServerName: d.domain, FS: sys.FS, Logger: lg,
	})
	if err != nil {
		return nil, err
	}
	var good []found
	var failures []error
	for _, f := range all {
		address, isTLS := strings.CutPrefix(f.endpoint, "https://")
		if !isTLS {
			failures = append(failures, fmt.Errorf("%q is insecure", f.endpoint))
			continue
		}
		dial, cancel := context.WithTimeout(ctx, validationTimeout)
		conn, err := (&tls.Dialer{Config: side.Client()}).DialContext(dial, "tcp", address)
		cancel()
		if err != nil {
			failures = append(failures, fmt.Errorf("%q %w (bad certificate or connection)", f.endpoint, err))
			continue
		}
		_ = conn.Close() // nothing was sent
		good = append(good, f)
	}
	return good, errors.Join(failures...)
}
