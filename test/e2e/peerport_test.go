package e2e

import (
	"net/http"
	"strings"
	"testing"
)

// TestConsoleRelayRejectsStrangers checks the only peer endpoint that exists solely in a complete server
// process. Package repair tests the other peer endpoints.
func TestConsoleRelayRejectsStrangers(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.start("", `ETCD_DATA_DIR=$DIR/data ETCD_LISTEN_CLIENT_URLS=http://$CLIENT ETCD_ADVERTISE_CLIENT_URLS=http://$CLIENT
		ETCD_LISTEN_PEER_URLS=http://$PEER ETCD_INITIAL_ADVERTISE_PEER_URLS=http://$PEER ETCD_INITIAL_CLUSTER=default=http://$PEER`)
	send := func(method, path string, header http.Header) *http.Response {
		t.Helper()
		body := strings.NewReader(`{"Method":"/keelson.v1.Operations/Top","User":"root"}`)
		req, err := http.NewRequestWithContext(t.Context(), method, "http://"+s.peer+path, body)
		if err != nil {
			t.Fatal(err)
		}
		req.Header, req.Close = header, true
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp
	}
	header := http.Header{}
	header.Set("X-Etcd-Cluster-ID", send(http.MethodGet, "/members", header).Header.Get("X-Etcd-Cluster-ID"))
	if got := send(http.MethodPost, "/keelson/v1/console", header).StatusCode; got != http.StatusNotFound {
		t.Errorf("without a nonce: status %d, want 404", got)
	}
	header.Set("X-Keelson-Nonce", "made up")
	if got := send(http.MethodPost, "/keelson/v1/console", header).StatusCode; got != http.StatusUnauthorized {
		t.Errorf("with a made-up nonce: status %d, want 401", got)
	}
}
