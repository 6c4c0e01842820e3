package autopilot

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/ops/autopilot/control"
)

// PeerPath is where a peer serves its status on the peer port. Like etcd's /members, it is served to everyone who
// passes the TLS check, and holds no keys or values. It changes nothing, and a peer believes only what it has fetched
// itself from an address that it knows.
const PeerPath = "/keelson/v1/peer"

const (
	maxStatusBytes = 256 << 10
	// maxListed limits the unlisted URLs that are asked, and the directories that a status names.
	maxListed = 32
	// reconnectPause is how long a connection to a peer is reused. It would go on leading to the same machine after the
	// peer's name has come to stand for another one.
	reconnectPause = 10 * time.Second
)

// PeerHandler returns the handler for PeerPath.
func (p *Pilot) PeerHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		p.noteSeeker(r.URL.Query())
		st, m := p.selfAndMember()
		asker, err := strconv.ParseUint(r.URL.Query().Get("member"), 16, 64)
		st.AskerRemoved = err == nil && m != nil && m.IsRemoved(base.MemberID(asker))
		writeJSON(w, http.StatusOK, st)
	})
}

// seekerQuery returns the parameters with which a running member with data introduces itself, or nil if this peer is
// no such member. It need not have a leader, because a lone survivor may have the only copy of the data.
func (st *status) seekerQuery() url.Values {
	if !st.Running || st.Closed || st.Applied == 0 {
		return nil
	}
	own, _ := st.member(st.Member)
	return url.Values{"from": {cmp.Or(st.Address, strings.Join(own.PeerURLs, ","), st.Name)}, "token": {st.Token}}
}

// noteSeeker records a request from a member with data that this peer cannot see, because the sender is not listed.
func (p *Pilot) noteSeeker(query url.Values) {
	seeker := query.Get("from")
	if seeker == "" || query.Get("token") != p.token {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// If several members ask, the same one is named each time, so that the reason for waiting does not keep changing.
	seeker, now := fmt.Sprintf("%.200s", seeker), p.cfg.Clock.Now()
	if !slices.Contains(p.mu.list, seeker) && (seeker == p.mu.seeker || now.Sub(p.mu.soughtAt) >= settleTime/2) {
		p.mu.seeker, p.mu.soughtAt = seeker, now
	}
}

func writeJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // This fails only if the caller is gone.
}

// ask surveys the listed peers, and the members that are registered with other URLs.
func (p *Pilot) ask(ctx context.Context) *survey {
	self := p.self()
	p.mu.Lock()
	s := &survey{list: p.mu.list}
	urls := slices.Concat(s.list, unlistedURLs(s.list, p.mu.others, self))
	now := p.cfg.Clock.Now()
	reconnect := !now.Before(p.mu.reconnectAt)
	if reconnect {
		p.mu.reconnectAt = now.Add(reconnectPause)
	}
	p.mu.Unlock()
	if reconnect && p.cfg.CloseIdle != nil {
		p.cfg.CloseIdle()
	}
	asker := self.Member
	if self.Empty {
		asker = self.Run
	}
	query := url.Values{"member": {asker.String()}}
	maps.Copy(query, self.seekerQuery())
	s.responses = make([]response, len(urls))
	var wg sync.WaitGroup
	for i, url := range urls {
		r := &s.responses[i]
		*r = response{url: url, listed: i < len(s.list), state: control.Silent, problem: "does not respond"}
		if url == self.Address && slices.Contains(p.cfg.PeerURLs, url) {
			r.status, r.state, r.problem = self, "", "" // Behind NAT, a machine may be unable to reach its own address.
			continue
		}
		wg.Go(func() { p.cfg.Guard.Run("ask a peer", func() { p.askOne(ctx, r, query.Encode()) }) })
	}
	wg.Wait()

	s.self = p.self()
	for i := range s.responses {
		if r := &s.responses[i]; r.status != nil && r.status.Run == s.self.Run {
			s.self.AskerRemoved = s.self.AskerRemoved || r.status.AskerRemoved
			r.status = s.self
		}
	}
	// A member stays in sight where it responds, even if that URL leaves the list before it has been registered.
	var sightings []string
	for _, r := range s.responses {
		if r.status == nil || !r.status.sameCluster(&s.self.Identity) {
			continue
		}
		if _, isMember := s.self.member(r.status.Member); isMember {
			sightings = append(sightings, r.url)
		}
	}
	// An empty peer learns from the others where else the members are.
	listed := s.statuses(func(st *status) bool { return slices.Contains(s.list, st.Address) })
	others := append(sightings, unlistedURLs(s.list, nil, listed...)...)
	p.mu.Lock()
	p.mu.others = others
	p.mu.Unlock()
	return s
}

// unlistedURLs returns the known URLs and the URLs of the peers' members, without the listed ones.
func unlistedURLs(list, known []string, peers ...*status) []string {
	urls := slices.Clone(known)
	for _, st := range peers {
		for _, m := range st.Members {
			urls = append(urls, m.PeerURLs...)
		}
	}
	urls = slices.DeleteFunc(urls, func(url string) bool { return slices.Contains(list, url) })
	slices.Sort(urls)
	urls = slices.Compact(urls)
	return urls[:min(len(urls), maxListed)]
}

// askOne fills in a response.
func (p *Pilot) askOne(ctx context.Context, r *response, query string) {
	ctx, cancel := p.life.WithTimeout(ctx, p.cfg.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.url+PeerPath+"?"+query, nil)
	if err != nil {
		return
	}
	resp, err := p.cfg.HTTP.RoundTrip(req)
	if err != nil {
		r.problem += describeFailure(ctx, err)
		return
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxStatusBytes))
	if err != nil {
		return
	}
	st := new(status)
	switch {
	case resp.StatusCode == http.StatusNotFound:
		r.state, r.problem = control.Unmanaged, "runs etcd, or Keelson without --peers"
	case resp.StatusCode != http.StatusOK || json.Unmarshal(body, st) != nil || st.Run == 0:
		r.state, r.problem = control.Foreign, fmt.Sprintf("sends an invalid response (HTTP status %d)", resp.StatusCode)
	case st.Token != p.token:
		r.state, r.problem = control.Foreign, "has another --initial-cluster-token"
	default:
		r.status, r.state, r.problem = st, "", ""
	}
}

// describeFailure returns the cause of a failed request in parentheses, if it suggests a wrong configuration. Other
// causes are left out, because they vary from one attempt to the next.
func describeFailure(ctx context.Context, err error) string {
	netErr, isNet := errors.AsType[*net.OpError](err)
	switch {
	case errors.As(err, new(*net.DNSError)):
		return " (its name does not resolve)"
	case ctx.Err() != nil, errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return ""
	case isNet && netErr.Op != "remote error":
		return ""
	}
	return fmt.Sprintf(" (%v)", err)
}

// locate finds this peer in the list, and marks the responses of peers that take themselves for another one. It
// reports whether this peer's address has changed, in which case the survey is out of date.
func (p *Pilot) locate(s *survey) (changed bool) {
	current, found := s.self.Address, p.findSelf(s)
	// A name can lead to the wrong machine while DNS lags, so a listed address is not given up at once.
	if found == current || slices.Contains(s.list, current) && p.timers.held("address", found) < settleTime {
		s.markImpostors()
		return false
	}
	p.publish(func(st *status) { st.Address = found })
	if found != "" {
		p.cfg.Logger.Info("autopilot: this machine is in the list of peers", zap.String("address", found))
	}
	return true
}

// findSelf returns the listed URL of this peer, or "" if there is none.
func (p *Pilot) findSelf(s *survey) string {
	for _, url := range p.cfg.PeerURLs {
		if slices.Contains(s.list, url) {
			return url
		}
	}
	found, isSilent := "", false
	for _, r := range s.listed() {
		switch {
		case r.status == s.self && (found == "" || r.url == s.self.Address):
			found = r.url
		case r.url == s.self.Address:
			isSilent = r.state == control.Silent
		}
	}
	if found == "" && isSilent {
		return s.self.Address
	}
	return found
}

// markImpostors discards the responses of peers that were reached under a listed URL that is not their own, and
// of strangers that have taken over the address of an unlisted member.
func (s *survey) markImpostors() {
	for i := range s.listed() {
		r := &s.responses[i]
		if r.status != nil && r.status.Address != "" && r.status.Address != r.url && slices.Equal(r.status.List, s.list) {
			r.state, r.problem = control.Foreign, "leads to the peer that is listed as "+address(r.status.Address)
			r.status = nil
		}
	}
	for i := len(s.list); i < len(s.responses); i++ {
		r := &s.responses[i]
		if r.status == nil || r.status == s.self || slices.Contains(s.list, r.status.Address) {
			continue
		}
		if !r.status.Empty && r.status.Cluster == 0 {
			continue // It cannot read its disk, which may hold the data.
		}
		isFellow := func(l response) bool { return l.status != nil && l.status.sameCluster(&r.status.Identity) }
		if !s.self.sameCluster(&r.status.Identity) && !slices.ContainsFunc(s.listed(), isFellow) {
			r.status, r.state, r.problem = nil, control.Silent, "no longer has the member's data"
		}
	}
}
