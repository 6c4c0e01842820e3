package peerapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/membership"
)

// serve starts a server for the duration of the test and returns a client for it.
func serve(t *testing.T, h http.Handler) (*Client, string) {
	t.Helper()
	server := httptest.NewServer(h)
	transport := &http.Transport{}
	c := &Client{HTTP: transport}
	t.Cleanup(func() {
		c.CloseRenewals()
		transport.CloseIdleConnections()
		server.Close()
	})
	return c, server.URL
}

// TestRoundTrip checks that the client decodes what the handler encodes.
func TestRoundTrip(t *testing.T) {
	h := http.NewServeMux()
	h.Handle("/", NewHandler(recordedMember{}, nil, zap.NewNop()))
	for path, serve := range map[string]MemberHandler{
		RecordsPath: RecordsHandler(recordedMember{}, zap.NewNop()), DigestsPath: DigestsHandler(recordedMember{}),
	} {
		h.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) { serve(w, r, membership.Member{}) })
	}
	c, url := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(HeaderFirstRevision, "21")
		h.ServeHTTP(w, r)
	}))
	ctx := t.Context()
	want := recordedMember{}

	if ms, cluster, err := c.Members(
		ctx,
		url,
	); err != nil || cluster != recordedCluster ||
		!reflect.DeepEqual(ms, want.Members()) {
		t.Errorf("got members %v, cluster %v, error %v; want the recorded members and cluster", ms, cluster, err)
	}
	if v, err := c.Version(
		ctx,
		url,
	); err != nil ||
		v != (Versions{Server: "3.7.1", Cluster: "3.7.0", Storage: "3.7.0", FirstRevision: 21}) {
		t.Errorf("got versions %v, %v; want server 3.7.1, cluster and storage 3.7.0, first revision 21", v, err)
	}
	if d, err := c.DowngradeEnabled(ctx, url); err != nil || d {
		t.Errorf("DowngradeEnabled = %v, %v; want false, nil", d, err)
	}
	if h, err := c.HashKV(ctx, url, recordedCluster, 3); err != nil || h != (HashKVReply{3, 218506979, 2, 3}) {
		t.Errorf("HashKV = %v, %v; want {3 218506979 2 3}, nil", h, err)
	}
	if ttl, err := c.RenewLease(ctx, url, 7); err != nil || ttl != 600 {
		t.Errorf("RenewLease = %v, %v; want 600, nil", ttl, err)
	}
	for _, keys := range []bool{false, true} {
		reply, err := want.LeaseTimeToLiveHere(ctx, 7, keys)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := c.LeaseTimeToLive(ctx, url, 7, keys); err != nil || !reflect.DeepEqual(got, reply) {
			t.Errorf("LeaseTimeToLive = %v, %v; want %v, nil", got, err, reply)
		}
	}
	if r, err := c.Record(
		ctx,
		url,
		recordedCluster,
		base.Revision{Main: 2, Sub: 1},
	); err != nil || r.Rev != (base.Revision{Main: 2, Sub: 1}) ||
		string(r.KV) != "value" {
		t.Errorf("got record %v, %v; want \"value\" at revision 2.1", r, err)
	}
	if d, err := c.Digests(
		ctx,
		url,
		recordedCluster,
	); err != nil || !d.Known || len(d.Points) != 1 ||
		d.Points[0] != (Digest{Index: 7, Sum: 1<<64 - 1}) {
		t.Errorf("got digests %v, %v; want one known digest at index 7 with the maximum sum", d, err)
	}
	if r, err := c.Record(ctx, url, recordedCluster, base.Revision{Main: 3}); err == nil || isPeerError(err) {
		t.Errorf("record that the other member does not have: %v %v", r, err)
	}
	for _, row := range []struct {
		what string
		err  error
		want error
	}{
		{"digests of another cluster", last(c.Digests(ctx, url, 1)), errs.ErrClusterIDMismatch},
		{"record of another cluster", last(c.Record(ctx, url, 1, base.Revision{Main: 2})), errs.ErrClusterIDMismatch},
		{"promote a voter", last(c.Promote(ctx, url, recordedID, "")), errs.ErrMemberNotLearner},
		{"promote an unknown member", last(c.Promote(ctx, url, 5, "")), errs.ErrMemberNotFound},
		{"hash compacted", last(c.HashKV(ctx, url, recordedCluster, 1)), errs.ErrCompacted},
		{"hash future", last(c.HashKV(ctx, url, recordedCluster, 9)), errs.ErrFutureRev},
		{"hash of another cluster", last(c.HashKV(ctx, url, 1, 0)), errs.ErrClusterIDMismatch},
		{"renew unknown", last(c.RenewLease(ctx, url, 8)), errs.ErrLeaseNotFound},
		{"time to live unknown", last(c.LeaseTimeToLive(ctx, url, -1, true)), errs.ErrLeaseNotFound},
	} {
		if !errors.Is(row.err, row.want) {
			t.Errorf("%s: error = %v, want %v", row.what, row.err, row.want)
		}
	}
}

func last[T any](_ T, err error) error { return err }

// TestNegativeHash checks that a store that was never compacted reports -1, as etcd does.
func TestNegativeHash(t *testing.T) {
	h, err := decodeHash(
		[]byte(`{"header":{"revision":9223372036854775807},"hash":4294967295,"compact_revision":-1,"hash_revision":1}`),
	)
	if err != nil || h != (HashKVReply{1<<63 - 1, 1<<32 - 1, -1, 1}) {
		t.Errorf("HashKV = %+v, %v; want the extreme values unchanged", h, err)
	}
}

// TestPromoteToken checks that the token of the client travels in a header.
func TestPromoteToken(t *testing.T) {
	c, url := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(
			w,
			`[{"id":18446744073709551615,"peerURLs":["%s %s"],"isLearner":true},{"id":1,"peerURLs":null}]`,
			r.URL.Path,
			r.Header.Get("Authorization"),
		)
	}))
	got, err := c.Promote(t.Context(), url, 1<<64-1, "secret.7")
	want := []membership.Member{
		{ID: 1},
		{ID: 1<<64 - 1, PeerURLs: []string{"/members/promote/18446744073709551615 secret.7"}, IsLearner: true},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

// asks returns one function for each request that a client can make.
func asks(c *Client) map[string]func(ctx context.Context, url string) error {
	return map[string]func(ctx context.Context, url string) error{
		"members":   func(ctx context.Context, u string) error { _, _, err := c.Members(ctx, u); return err },
		"version":   func(ctx context.Context, u string) error { return last(c.Version(ctx, u)) },
		"downgrade": func(ctx context.Context, u string) error { return last(c.DowngradeEnabled(ctx, u)) },
		"promote":   func(ctx context.Context, u string) error { return last(c.Promote(ctx, u, 1, "")) },
		"hash":      func(ctx context.Context, u string) error { return last(c.HashKV(ctx, u, 1, 0)) },
		"digests":   func(ctx context.Context, u string) error { return last(c.Digests(ctx, u, 1)) },
		"record":    func(ctx context.Context, u string) error { return last(c.Record(ctx, u, 1, base.Revision{Main: 2})) },
		"renew":     func(ctx context.Context, u string) error { return last(c.RenewLease(ctx, u, 1)) },
		"renewals":  func(ctx context.Context, u string) error { return last(c.RenewLeases(ctx, u, []base.LeaseID{1})) },
		"ttl":       func(ctx context.Context, u string) error { return last(c.LeaseTimeToLive(ctx, u, 1, true)) },
	}
}

// isPeerError reports whether err is a rejection by the other member, as opposed to a transport error.
func isPeerError(err error) bool {
	var e *errs.Error
	return errors.As(err, &e)
}

// TestNoResponse checks that whatever else may listen on a peer's port causes a plain error, and is never
// mistaken for a member's rejection.
func TestNoResponse(t *testing.T) {
	reply := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(headerClusterID, "cdf818194e3a8c32")
			w.WriteHeader(status)
			_, _ = w.Write([]byte(body))
		}
	}
	hosts := map[string]http.HandlerFunc{
		"nothing":        reply(200, ""),
		"words":          reply(200, "It works!"),
		"half a list":    reply(200, `[{"id":1`),
		"not found":      reply(404, "404 page not found\n"),
		"forbidden":      reply(403, `{"message":"no"}`),
		"server error":   reply(500, `{"message":"Internal Server Error"}`),
		"not a lessor":   reply(400, "not a primary lessor\n"),
		"other refusals": reply(412, "incompatible version\n"),
		"redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
		},
		"short body": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "1000")
			_, _ = w.Write([]byte(`[{"id":1,`))
		},
		"aborted": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"oversized": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(headerClusterID, "1")
			block := []byte(strings.Repeat(" ", 1<<20))
			for {
				if _, err := w.Write(block); err != nil {
					return
				}
			}
		},
	}
	for name, host := range hosts {
		t.Run(name, func(t *testing.T) {
			c, url := serve(t, host)
			for what, ask := range asks(c) {
				if name == "oversized" && (what == "ttl" || what == "record") {
					continue // would need over 100 MiB, and the same code enforces the limit
				}
				if err := ask(t.Context(), url); err == nil || isPeerError(err) {
					t.Errorf("%s: error = %v, want a failure that is not a peer error", what, err)
				}
			}
		})
	}
}

// TestDeadPeers checks that requests to closed ports, silent peers and invalid URLs fail at once or
// when the context ends.
func TestDeadPeers(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dead := "http://" + l.Addr().String()
	l.Close()
	asked, end := make(chan struct{}, 1), make(chan struct{})
	c, silent := serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		asked <- struct{}{}
		<-end
	}))
	defer close(end)
	for what, ask := range asks(c) {
		if err := ask(t.Context(), dead); err == nil || isPeerError(err) {
			t.Errorf("%s to a dead peer: error = %v, want a failure that is not a peer error", what, err)
		}
		if err := ask(t.Context(), "http://[::1"); err == nil || isPeerError(err) {
			t.Errorf("%s to an invalid URL: error = %v, want a failure that is not a peer error", what, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			<-asked
			cancel()
		}()
		if err := ask(ctx, silent); !errors.Is(err, context.Canceled) {
			t.Errorf("%s to a silent peer: error = %v, want context.Canceled", what, err)
		}
	}
}

// TestUnusableResponses covers responses that are well-formed but make no sense.
func TestUnusableResponses(t *testing.T) {
	lease, err := wrapLease(9)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct{ what, clusterID, body string }{
		{"members", "1", `[{"id":0}]`},
		{"members", "1", `[{"id":1},{"id":1}]`},
		{"members", "1", `[null]`},
		{"members", "1", `[{"id":18446744073709551616}]`},
		{"members", "1", `[{"id":1.5}]`},
		{"members", "1", `[{"id":"1"}]`},
		{"members", "1", `[{"id":1}] x`},
		{"members", "1", `{"id":1}`},
		{"members", "", `[{"id":1}]`},
		{"members", "xyz", `[{"id":1}]`},
		{"members", "18446744073709551616", `[{"id":1}]`},
		{"version", "", `{"etcdcluster":"3.7.0"}`},
		{"version", "", `{"etcdserver":7}`},
		{"downgrade", "", "maybe"},
		{"downgrade", "", "true\n"},
		{"promote", "", `[{"id":0}]`},
		{"hash", "", `{"hash":1}`},
		{"hash", "", `{"header":{"revision":1},"hash":4294967296}`},
		{"hash", "", `{"header":{"revision":1},"hash":-1}`},
		{"renew", "", "\x10\x09\x18\x01"},
		{"renew", "", "\x10"},
		{"ttl", "", string(lease)},
		{"ttl", "", "\x12\x01x"},
		{"ttl", "", "\x0a\x05"},
		{"ttl", "", "\x0a\x01\x08"},
	} {
		c, url := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if row.clusterID != "" {
				w.Header().Set(headerClusterID, row.clusterID)
			}
			_, _ = w.Write([]byte(row.body))
		}))
		if err := asks(c)[row.what](t.Context(), url); err == nil || !strings.Contains(err.Error(), "invalid response") {
			t.Errorf("%s with body %q: error = %v, want \"invalid response\"", row.what, row.body, err)
		}
	}
}

// TestEmptyMembers checks that an empty member list is a valid response, which the caller must interpret.
func TestEmptyMembers(t *testing.T) {
	for _, body := range []string{"null\n", "[]"} {
		c, url := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(headerClusterID, "CDF818194E3A8C32")
			_, _ = w.Write([]byte(body))
		}))
		ms, cluster, err := c.Members(t.Context(), url)
		if len(ms) != 0 || cluster != base.ClusterID(0xcdf818194e3a8c32) || err != nil {
			t.Errorf("body %q: got members %v, cluster %v, error %v; want an empty list", body, ms, cluster, err)
		}
	}
}
