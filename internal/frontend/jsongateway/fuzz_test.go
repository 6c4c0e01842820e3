package jsongateway

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// FuzzUnary checks that any request body gets a JSON response, and never causes an internal error.
func FuzzUnary(f *testing.F) {
	f.Add(`{"key":"YWI=","range_end":"AA==","limit":"1","sort_order":"DESCEND","keys_only":true}`)
	f.Add(`{"compare":[{"key":"YQ==","target":"MOD","mod_revision":3}],"success":[{"request_put":{"key":"YQ=="}}]}`)
	f.Add(`{"x":[[{"\u0059":null}]]} {}`)
	_, g, _ := newTestGateway(f)
	f.Fuzz(func(t *testing.T, body string) {
		for _, path := range []string{"/v3/kv/range", "/v3/kv/txn"} {
			w := httptest.NewRecorder()
			g.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, strings.NewReader(body)))
			if w.Code == http.StatusInternalServerError || !json.Valid(w.Body.Bytes()) {
				t.Errorf("POST %s with %q: got %d %q, want JSON and a status other than 500", path, body, w.Code, w.Body)
			}
		}
	})
}
