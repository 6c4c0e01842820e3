package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"keelson/internal/config"
)

// initialFromSRV reads the members of a new cluster from DNS:
//
//	_etcd-server-ssl[-name]._tcp.<domain>   members with https
//	_etcd-server[-name]._tcp.<domain>       members with http
//
// Records carry no member names. This member's record is recognized by the address and port of an
// advertised URL. The other members are named 0, 1 and so on until they publish their names, which
// is harmless because IDs do not depend on names.
func (s *starter) initialFromSRV(ctx context.Context) (config.InitialCluster, error) {
	var parts []string
	var failures []error
	next := 0
	for _, q := range []struct{ scheme, service string }{{"https", "etcd-server-ssl"}, {"http", "etcd-server"}} {
		if s.cfg.Discovery.SRVName != "" {
			q.service += "-" + s.cfg.Discovery.SRVName
		}
		found, err := s.askSRV(ctx, q.scheme, q.service, &next)
		if err != nil {
			failures = append(failures, fmt.Errorf("error querying DNS SRV records for _%s %w", q.service, err))
		}
		s.Logger.Info("get cluster for "+q.service+" SRV",
			zap.String("service-scheme", q.scheme), zap.String("service-name", q.service),
			zap.String("server-name", s.cfg.Name), zap.String("discovery-srv", s.cfg.Discovery.SRVDomain),
			zap.Strings("advertise-peer-urls", s.cfg.Advertise.Peer.Strings()),
			zap.Strings("found-cluster", found), zap.Error(err))
		parts = append(parts, found...)
	}
	err := errors.Join(failures...)
	if err != nil {
		s.Logger.Warn("failed to resolve during SRV discovery", zap.Error(err))
	}
	if len(parts) == 0 {
		return nil, err
	}
	for _, p := range parts {
		s.Logger.Info("got bootstrap from DNS for etcd-server", zap.String("node", p))
	}
	initial, err := config.ParseInitialCluster(strings.Join(parts, ","))
	if err != nil {
		return nil, err
	}
	if _, ok := initial[s.cfg.Name]; !ok {
		return nil, fmt.Errorf("cannot find local etcd member %q in SRV records", s.cfg.Name)
	}
	return initial, nil
}

// askSRV converts the records of one service to "name=url" strings. The counter *next supplies the number
// used to name the next unnamed member. Invalid records are an error only if no record is valid.
func (s *starter) askSRV(ctx context.Context, scheme, service string, next *int) ([]string, error) {
	own := map[string]url.URL{} // advertised URL by resolved host:port
	for _, u := range s.cfg.Advertise.Peer {
		all, err := s.addresses(ctx, u.Hostname(), u.Port())
		if err != nil {
			return nil, err
		}
		for _, a := range all {
			own[a] = u
		}
	}
	_, records, err := s.LookupSRV(ctx, service, "tcp", s.cfg.Discovery.SRVDomain)
	if err != nil {
		return nil, err
	}
	var parts []string
	err = errors.New("no records")
	for _, r := range records {
		host, port := strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port))
		all, lookupErr := s.addresses(ctx, host, port)
		if lookupErr != nil {
			err = lookupErr
			continue
		}
		name, address := "", scheme+"://"+net.JoinHostPort(host, port)
		i := slices.IndexFunc(all, func(a string) bool { return own[a].Host != "" })
		switch {
		case i < 0:
			name = strconv.Itoa(*next)
			*next++
		case own[all[i]].Scheme == scheme:
			name = s.cfg.Name
		default:
			expected := own[all[i]]
			err = fmt.Errorf(
				"bootstrap at %s from DNS for %s has scheme mismatch with expected peer %s",
				address,
				service,
				expected.String(),
			)
			continue
		}
		parts = append(parts, name+"="+address)
	}
	if len(parts) == 0 {
		return nil, err
	}
	return parts, nil
}

// addresses resolves host and returns a host:port string for each of its addresses.
func (s *starter) addresses(ctx context.Context, host, port string) ([]string, error) {
	ips := []string{host}
	if net.ParseIP(host) == nil {
		var err error
		if ips, err = s.lookup(ctx, host); err != nil {
			return nil, err
		}
	}
	out := make([]string, len(ips))
	for i, ip := range ips {
		out[i] = normalizeHost(net.JoinHostPort(ip, port))
	}
	return out, nil
}
