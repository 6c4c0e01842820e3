package rafthttp

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
)

// urlPicker chooses among a peer's URLs. It returns the same URL until that URL fails, then moves to the next.
type urlPicker struct {
	mu struct {
		sync.Mutex
		urls   []*url.URL // not empty
		picked int
	}
}

var errNoURL = errors.New("no peer URL")

// parseURLs parses and checks the URLs of a peer. Paths are removed.
func parseURLs(raw []string) ([]*url.URL, error) {
	if len(raw) == 0 {
		return nil, errNoURL
	}
	urls := make([]*url.URL, 0, len(raw))
	for _, s := range raw {
		u, err := url.Parse(strings.TrimSpace(s))
		if err != nil {
			return nil, fmt.Errorf("peer URL: %w", err)
		}
		switch u.Scheme {
		case "http", "https", "unix", "unixs":
		default:
			return nil, fmt.Errorf("peer URL %q is none of http, https, unix and unixs", s)
		}
		if u.Host == "" {
			return nil, fmt.Errorf("peer URL %q has no host", s)
		}
		urls = append(urls, &url.URL{Scheme: u.Scheme, Host: u.Host})
	}
	return urls, nil
}

func newPicker(urls []*url.URL) *urlPicker {
	p := &urlPicker{}
	p.mu.urls = urls
	return p
}

// update replaces the URLs and reports whether they changed.
func (p *urlPicker) update(urls []*url.URL) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	same := slices.EqualFunc(p.mu.urls, urls, func(a, b *url.URL) bool { return *a == *b })
	if !same {
		p.mu.urls, p.mu.picked = urls, 0
	}
	return !same
}

// pick returns the current URL, which must not be changed.
func (p *urlPicker) pick() *url.URL {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.urls[p.mu.picked]
}

// failed switches to the next URL if u is the current one.
func (p *urlPicker) failed(u *url.URL) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.urls[p.mu.picked] == u {
		p.mu.picked = (p.mu.picked + 1) % len(p.mu.urls)
	}
}

// at returns the URL u with the given path appended.
func at(u *url.URL, path string) string { return u.Scheme + "://" + u.Host + path }

// nth returns the URL to try after n failures.
func (p *urlPicker) nth(n int) *url.URL {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.urls[n%len(p.mu.urls)]
}
