package standard

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"

	"keelson/bench/internal/load"
)

// listKeys is the number of keys in the response to a JSON list.
const listKeys = 20

// jsonKinds are the requests that Patroni and APISIX send most, both of which use only the JSON gateway.
var jsonKinds = []kind{
	{name: "json-get", title: "JSON get", operation: jsonGets},
	{name: "json-put", title: "JSON put", operation: jsonPuts},
	{name: "json-renew", title: "JSON lease renewal", operation: jsonRenewals},
	{name: "json-list", title: fmt.Sprintf("JSON list of %d keys", listKeys), operation: jsonLists},
}

func encode(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

func jsonGets(_ context.Context, s *session) (load.Operation, error) {
	return s.post("/v3/kv/range", `"kvs"`, func(int) string {
		return fmt.Sprintf(`{"key": "%s"}`, encode(s.randomKey()))
	}), nil
}

func jsonPuts(_ context.Context, s *session) (load.Operation, error) {
	return s.post("/v3/kv/put", `"revision"`, func(int) string {
		return fmt.Sprintf(`{"key": "%s", "value": "%s"}`, encode(s.randomKey()), encode(load.RandomValue(valueBytes)))
	}), nil
}

func jsonLists(_ context.Context, s *session) (load.Operation, error) {
	return s.post("/v3/kv/range", fmt.Sprintf(`"%d"`, listKeys), func(int) string {
		from := rand.IntN(s.plan.Keys - listKeys)
		return fmt.Sprintf(`{"key": "%s", "range_end": "%s"}`, encode(key(from)), encode(key(from+listKeys)))
	}), nil
}

// jsonRenewals sends each renewal as a request of its own, as Patroni does.
func jsonRenewals(ctx context.Context, s *session) (load.Operation, error) {
	c, err := s.dial(s.members[0])
	if err != nil {
		return nil, err
	}
	bodies := make([]string, s.row.clients)
	for i := range bodies {
		lease, err := c.Grant(ctx, leaseTTL)
		if err != nil {
			return nil, err
		}
		bodies[i] = fmt.Sprintf(`{"ID": "%d"}`, lease.ID)
	}
	return s.post("/v3/lease/keepalive", `"TTL"`, func(client int) string { return bodies[client] }), nil
}

// post returns an operation that posts a body and checks that the response contains the wanted text. Each client has
// an HTTP/1.1 connection of its own.
func (s *session) post(path, want string, body func(client int) string) load.Operation {
	transports := make([]*http.Transport, s.row.clients)
	for i := range transports {
		transports[i] = &http.Transport{TLSClientConfig: s.member(i).TLS(), DisableCompression: true}
		s.onClose(transports[i].CloseIdleConnections)
	}
	return load.Timed(func(ctx context.Context, i int) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.member(i).ClientURL+path, strings.NewReader(body(i)))
		if err != nil {
			return err
		}
		req.Header.Set("Content-Type", "application/json")
		res, err := transports[i].RoundTrip(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		got, err := io.ReadAll(res.Body)
		if err == nil && (res.StatusCode != http.StatusOK || !bytes.Contains(got, []byte(want))) {
			return fmt.Errorf("the response to %s is %s %q, want one with %s", path, res.Status, got, want)
		}
		return err
	})
}
