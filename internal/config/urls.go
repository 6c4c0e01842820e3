package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
)

// URLs is a sorted list without duplicates. It must not be changed.
type URLs []url.URL

// Strings renders each URL.
func (us URLs) Strings() []string {
	out := make([]string, len(us))
	for i := range us {
		out[i] = us[i].String()
	}
	return out
}

// String returns the URLs in the format of the flags.
func (us URLs) String() string { return strings.Join(us.Strings(), ",") }

// ParseURLs is like ParseURLList, but removes duplicates.
func ParseURLs(list []string) (URLs, error) {
	us, err := ParseURLList(list)
	return us.sorted(), err
}

// sorted sorts us in place and returns it without duplicates.
func (us URLs) sorted() URLs {
	slices.SortFunc(us, compareURLs)
	return slices.CompactFunc(us, func(a, b url.URL) bool { return compareURLs(a, b) == 0 })
}

func compareURLs(a, b url.URL) int { return strings.Compare(a.String(), b.String()) }

// ParseURLList parses URLs by etcd's rules and returns them sorted. The scheme must be http, https, unix or
// unixs, and an http or https URL must have a host:port and no path.
func ParseURLList(list []string) (URLs, error) {
	if len(list) == 0 {
		return nil, errors.New("no valid URLs given")
	}
	us := make(URLs, 0, len(list))
	for _, in := range list {
		in = strings.TrimSpace(in)
		u, err := url.Parse(in)
		if err != nil {
			return nil, err
		}
		switch u.Scheme {
		case "http", "https":
			if _, _, err := net.SplitHostPort(u.Host); err != nil {
				return nil, fmt.Errorf(`URL address does not have the form "host:port": %s`, in)
			}
			if u.Path != "" {
				return nil, fmt.Errorf("URL must not contain a path: %s", in)
			}
		case "unix", "unixs":
		default:
			return nil, fmt.Errorf("URL scheme must be http, https, unix, or unixs: %s", in)
		}
		us = append(us, *u)
	}
	slices.SortFunc(us, compareURLs)
	return us, nil
}

// mustURLs is for the built-in defaults only.
func mustURLs(s string) URLs {
	us, err := ParseURLs(strings.Split(s, ","))
	if err != nil {
		panic(fmt.Sprintf("built-in URL %q: %v", s, err))
	}
	return us
}

// IsUnix reports whether u names a socket file.
func IsUnix(u url.URL) bool { return u.Scheme == "unix" || u.Scheme == "unixs" }

// IsSecure reports whether u asks for TLS.
func IsSecure(u url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }

// Address returns the network and address on which to listen for u: "tcp" with host:port, or "unix" with
// the socket path. As in etcd, the socket path is the URL's host and path joined together, so unix://name:1
// refers to the relative file name:1.
func Address(u url.URL) (network, address string) {
	if IsUnix(u) {
		return "unix", u.Host + u.Path
	}
	return "tcp", u.Host
}

// checkBind returns an error for host names, because their addresses may change.
func checkBind(us URLs) error {
	for _, u := range us {
		if IsUnix(u) {
			continue
		}
		host, _, err := net.SplitHostPort(u.Host)
		if err != nil {
			return err
		}
		if host != "localhost" && net.ParseIP(host) == nil {
			return fmt.Errorf("expected IP in URL for binding (%s)", u.String())
		}
	}
	return nil
}

// checkHost returns an error for URLs without a host.
func checkHost(us URLs) error {
	for _, u := range us {
		if IsUnix(u) {
			continue
		}
		host, _, err := net.SplitHostPort(u.Host)
		if err != nil {
			return err
		}
		if host == "" {
			return fmt.Errorf("unexpected empty host (%s)", u.String())
		}
	}
	return nil
}
