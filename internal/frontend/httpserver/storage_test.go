package httpserver

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"keelson/internal/config"
)

type fullDisk struct{ withdrawn bool }

func (fullDisk) Unfit() string     { return "the disk is full" }
func (d fullDisk) Withdrawn() bool { return d.withdrawn }

func TestProbesOfUnfitMember(t *testing.T) {
	for _, row := range []struct {
		target    string
		withdrawn bool
		code      int
	}{
		{"/readyz", false, 503},
		{"/readyz?exclude=storage", false, 200},
		{"/livez", true, 200},
		{"/health", false, 503},
		{"/health?serializable=true", false, 200},
		{"/health?exclude=NOSPACE", false, 200},
		{"/health?exclude=NOSPACE&serializable=true", true, 503},
	} {
		c, results, _ := testConfig(&member{})
		c.Storage = fullDisk{row.withdrawn}
		w := get(NewClientHandler(c), "GET", row.target)
		if w.Code != row.code || strings.Contains(w.Body.String(), "the disk is full") != (row.code == 503) {
			t.Errorf("%s: got %d %q, want %d, with the reason if it fails", row.target, w.Code, w.Body, row.code)
		}
		if got := w.Header().Get(config.StorageProblemHeader); row.target == "/readyz" && got != "the disk is full" {
			t.Errorf("/readyz: %s = %q, want the reason", config.StorageProblemHeader, got)
		}
		if row.target == "/readyz" && len(results.lines) > 0 {
			t.Errorf("/readyz ran %v, want no checks that could hang", results.lines)
		}
	}
}

// Probes over HTTP/2 must still reach a member that turns gRPC clients away.
func TestRejectGRPC(t *testing.T) {
	f := newSecureFront(t, func(c *FrontConfig) { c.RejectGRPC = func() bool { return true } })
	for _, creds := range []credentials.TransportCredentials{insecure.NewCredentials(), credentials.NewTLS(f.tls())} {
		c, err := grpc.NewClient(f.Addr().String(), grpc.WithTransportCredentials(creds))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, err = healthpb.NewHealthClient(c).Check(within(t), &healthpb.HealthCheckRequest{})
		if status.Code(err) != codes.Unavailable {
			t.Errorf("gRPC over %s: got %v, want Unavailable", creds.Info().SecurityProtocol, err)
		}
	}

	all := newSecureFront(t, func(c *FrontConfig) {
		c.AllHTTP2, c.RejectGRPC = true, func() bool { return true }
	})
	if got, want := all.check(t, credentials.NewTLS(all.tls("h2", "http/1.1"))), "native tls=true h2=true"; got != want {
		t.Errorf("an HTTP/2 client that offers HTTP/1.1: got %q, want %q", got, want)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + f.Addr().String() + "/x")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); string(body) != "hello /x" {
		t.Errorf("HTTP/1.1: got %q, want the page", body)
	}
}
