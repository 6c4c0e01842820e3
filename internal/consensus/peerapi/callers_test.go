package peerapi

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state/membership"
)

// hosts is an in-memory network that passes each request to the handler for the request's host.
type hosts map[string]http.Handler

func (h hosts) RoundTrip(r *http.Request) (*http.Response, error) {
	handler, ok := h[r.URL.Host]
	if !ok {
		return nil, errors.New("connection refused")
	}
	w := httptest.NewRecorder()
	handler.ServeHTTP(w, r)
	return w.Result(), nil
}

func TestVerifier(t *testing.T) {
	members := membership.NewStore(1)
	for id, urls := range map[base.MemberID][]string{
		1: {"http://unreachable", "http://one"}, 2: {"http://down"}, 3: {"http://catch-all"}, 4: {"http://removed"},
	} {
		members.Apply(pb.ConfChangeAddNode, membership.Change{Member: membership.Member{ID: id, PeerURLs: urls}})
	}
	members.Apply(pb.ConfChangeRemoveNode, membership.Change{Member: membership.Member{ID: 4}})
	one, removed, stranger := NewCalls([32]byte{1}), NewCalls([32]byte{4}), NewCalls([32]byte{9})
	network := hosts{
		"one": one, "removed": removed, "stranger": stranger,
		"catch-all": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}),
	}
	core, logs := observer.New(zap.InfoLevel)
	v := &Verifier{Members: members, HTTP: network, Clock: clock.Real{}, Logger: zap.New(core)}
	var served http.Header
	guarded := v.Guard(func(_ http.ResponseWriter, r *http.Request, _ membership.Member) { served = r.Header })
	network["receiver"] = guarded
	network["tamperer"] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.RawQuery = "revision=3"
		guarded.ServeHTTP(w, r)
	})
	network["replayer"] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header = served
		guarded.ServeHTTP(w, r)
	})
	for _, c := range []struct {
		name   string
		client http.RoundTripper
		host   string
		want   int
	}{
		{"a member", one.Transport(network, 1), "receiver", http.StatusOK},
		{"a replay of its request", network, "replayer", http.StatusUnauthorized},
		{"its request, changed on the way", one.Transport(network, 1), "tamperer", http.StatusUnauthorized},
		{"a plain client", network, "receiver", http.StatusNotFound},
		{"a stranger as a running member", stranger.Transport(network, 1), "receiver", http.StatusUnauthorized},
		{"a stranger as a stopped member", stranger.Transport(network, 2), "receiver", http.StatusUnauthorized},
		{"a stranger as a member behind a proxy", stranger.Transport(network, 3), "receiver", http.StatusUnauthorized},
		{"a removed member", removed.Transport(network, 4), "receiver", http.StatusUnauthorized},
	} {
		resp, err := c.client.RoundTrip(httptest.NewRequest(http.MethodGet, "http://"+c.host+RecordsPath+"?revision=2", nil))
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != c.want {
			t.Errorf("%s: status %d, want %d", c.name, resp.StatusCode, c.want)
		}
	}
	if logs.Len() == 0 {
		t.Error("no rejection was logged")
	}
}

func TestPanicWhileCallingBackRejectsTheRequest(t *testing.T) {
	members := membership.NewStore(1)
	members.Apply(
		pb.ConfChangeAddNode,
		membership.Change{Member: membership.Member{ID: 1, PeerURLs: []string{"http://one"}}},
	)
	v := &Verifier{
		Members: members, Clock: clock.Real{}, Logger: zap.NewNop(),
		HTTP:   hosts{"one": http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("a bug") })},
		Panics: &lifecycle.Guard{Logger: zap.NewNop(), Count: func() {}},
	}
	_, err := v.Verify(httptest.NewRequest(http.MethodGet, RecordsPath, nil), 1)
	if err == nil {
		t.Error("Verify accepted the request, want an error")
	}
}
