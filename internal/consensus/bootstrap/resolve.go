package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/config"
)

// withTimeout returns a context that ends after duration d, as measured by the given clock.
func withTimeout(ctx context.Context, c clock.Clock, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := c.NewTimer(d)
	go func() {
		defer timer.Stop()
		select {
		case <-timer.C():
			cancel(context.DeadlineExceeded)
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(context.Canceled) }
}

// matchAdvertised compares this member's URLs in the initial cluster with the advertised ones:
// first as text, then as resolved addresses.
func (s *starter) matchAdvertised(ctx context.Context, initial config.InitialCluster) error {
	advertised, own := s.cfg.Advertise.Peer, initial[s.cfg.Name]
	ctx, cancel := withTimeout(ctx, s.Clock, resolveTimeout)
	defer cancel()
	err := s.sameAddresses(ctx, advertised.Strings(), own.Strings())
	if err == nil {
		return nil
	}
	if missing := except(own.Strings(), advertised.Strings()); len(missing) > 0 {
		for i := range missing {
			missing[i] = s.cfg.Name + "=" + missing[i]
		}
		return fmt.Errorf("--initial-cluster has %s but missing from --initial-advertise-peer-urls=%s (%w)",
			strings.Join(missing, ","), advertised, err)
	}
	// etcd prints the advertised URLs as if they were the initial cluster.
	shown := config.InitialCluster{s.cfg.Name: advertised}
	if missing := except(advertised.Strings(), own.Strings()); len(missing) > 0 {
		return fmt.Errorf("--initial-advertise-peer-urls has %s but missing from --initial-cluster=%s",
			strings.Join(missing, ","), shown)
	}
	return fmt.Errorf("failed to resolve %s to match --initial-cluster=%s (%w)", advertised, shown, err)
}

func except(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return slices.Contains(b, s) })
}

// sameAddresses returns nil if two sets of URLs have the same addresses, and otherwise an error that
// describes the difference. It resolves names only if the URLs differ as text, and retries until ctx ends.
func (s *starter) sameAddresses(ctx context.Context, a, b []string) error {
	if len(a) != len(b) {
		return fmt.Errorf("len(%q) != len(%q)", a, b)
	}
	ua, err := parseAll(a)
	if err != nil {
		return err
	}
	ub, err := parseAll(b)
	if err != nil {
		return err
	}
	if unequal(ua, ub) < 0 {
		return nil
	}
	for _, us := range [][]url.URL{ua, ub} {
		for i := range us {
			if err := s.resolve(ctx, &us[i]); err != nil {
				return fmt.Errorf("failed to resolve %q (%w)", us[i].String(), err)
			}
		}
	}
	sortURLs(ua)
	sortURLs(ub)
	if i := unequal(ua, ub); i >= 0 {
		return fmt.Errorf("resolved urls: %q != %q", ua[i].String(), ub[i].String())
	}
	return nil
}

// parseAll parses, normalizes and sorts URLs.
func parseAll(texts []string) ([]url.URL, error) {
	us := make([]url.URL, len(texts))
	for i, text := range texts {
		u, err := url.Parse(text)
		if err != nil {
			return nil, fmt.Errorf("failed to parse string to URL: %q", text)
		}
		us[i] = *u
		us[i].Host = normalizeHost(u.Host)
	}
	sortURLs(us)
	return us, nil
}

func sortURLs(us []url.URL) {
	slices.SortFunc(us, func(a, b url.URL) int { return strings.Compare(a.String(), b.String()) })
}

// normalizeHost normalizes an IP address, so that different spellings are equal.
func normalizeHost(hostport string) string {
	host, port, err := net.SplitHostPort(hostport)
	if err != nil {
		return hostport
	}
	if ip := net.ParseIP(host); ip != nil {
		host = ip.String()
	}
	return net.JoinHostPort(host, port)
}

// unequal returns the first index at which two lists of equal length differ, or -1.
func unequal(a, b []url.URL) int {
	for i := range a {
		if a[i].Scheme != b[i].Scheme || a[i].Host != b[i].Host || a[i].Path != b[i].Path {
			return i
		}
	}
	return -1
}

// resolve replaces the host name in u by its address. It retries once a second until ctx ends.
// "localhost" is left alone, because it means a different host on every machine. If there are several
// addresses, resolve uses the lowest, because name servers vary their order.
func (s *starter) resolve(ctx context.Context, u *url.URL) error {
	if config.IsUnix(*u) {
		return nil
	}
	host, port, err := net.SplitHostPort(u.Host)
	if err != nil {
		s.Logger.Warn("failed to parse URL Host while resolving URL",
			zap.String("url", u.String()), zap.String("host", u.Host), zap.Error(err))
		return err
	}
	if host == "localhost" || net.ParseIP(host) != nil {
		return nil
	}
	fields := []zap.Field{zap.String("url", u.String()), zap.String("host", u.Host)}
	for {
		addresses, err := s.lookup(ctx, host)
		if err == nil {
			u.Host = normalizeHost(net.JoinHostPort(slices.Min(addresses), port))
			s.Logger.Info("resolved URL Host", append(fields, zap.String("resolved-addr", u.Host))...)
			return nil
		}
		retry := append(fields, zap.Duration("retry-interval", resolvePause), zap.Error(err))
		s.Logger.Warn("failed to resolve URL Host", retry...)
		if s.pause(ctx, resolvePause) != nil {
			s.Logger.Warn("failed to resolve URL Host; returning", retry...)
			return err
		}
	}
}

var errNoAddress = errors.New("no address")

// lookup is like Lookup, but returns an error if the host has no address.
func (s *starter) lookup(ctx context.Context, host string) ([]string, error) {
	addresses, err := s.Lookup(ctx, host)
	if err == nil && len(addresses) == 0 {
		return nil, fmt.Errorf("lookup %s: %w", host, errNoAddress)
	}
	return addresses, err
}

// pause waits for d. If ctx ends first, pause returns the context's cause.
func (s *starter) pause(ctx context.Context, d time.Duration) error {
	timer := s.Clock.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
