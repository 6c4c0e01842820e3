package etcdctl

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base/safetext"
	"keelson/internal/config"
	"keelson/internal/ops/autopilot/control"
)

const (
	// maxControlBytes limits the header and the body of a response. A longer response counts as no response.
	maxControlBytes = 1 << 20
	// continueTimeout is how long a member may check the preconditions of an upload before the body is sent anyway.
	continueTimeout = time.Minute
)

// controlClient sends the HTTP requests of package control. It opens a connection for each request, so that a request
// is never repeated behind the caller's back.
//
// Its errors are a *control.Error, an *endpointFailure or an endpointFailures, and their texts are safe to print.
type controlClient struct {
	c     *ctl
	cfg   clientv3.Config
	heard map[string]bool // the endpoints that have ever responded
}

// endpointFailure says why an endpoint gave no useful response.
type endpointFailure struct {
	endpoint string
	kind     failureKind
	reason   string
}

type failureKind int

const (
	notConnected failureKind = iota // the request was not sent
	noResponse                      // the request may have arrived, and may have been carried out
	notManaged                      // the server is etcd, or Keelson without --peers
	askElsewhere                    // the member cannot check credentials
)

func (f *endpointFailure) Error() string { return f.endpoint + ": " + safetext.Escape(f.reason) }

// endpointFailures has the failure of each endpoint.
type endpointFailures []*endpointFailure

func (all endpointFailures) Error() string {
	var texts []string
	for _, f := range all {
		texts = append(texts, f.Error())
	}
	return strings.Join(texts, "; ")
}

func (all endpointFailures) has(kinds ...failureKind) bool {
	return slices.ContainsFunc(all, func(f *endpointFailure) bool { return slices.Contains(kinds, f.kind) })
}

// first calls ask for each endpoint in turn, until it returns something other than an *endpointFailure.
func (k *controlClient) first(ask func(endpoint string) error) error {
	if len(k.cfg.Endpoints) == 0 {
		return badArguments("--endpoints is empty")
	}
	var all endpointFailures
	for _, endpoint := range k.cfg.Endpoints {
		err := ask(endpoint)
		f, failed := errors.AsType[*endpointFailure](err)
		if !failed {
			return err
		}
		all = append(all, f)
	}
	return all
}

// status returns the status from the first endpoint that has one, and the last endpoint that it asked. The timeout
// applies to each endpoint.
func (k *controlClient) status(ctx context.Context, timeout time.Duration) (s *control.Status, last string, err error) {
	err = k.first(func(endpoint string) error {
		last = endpoint
		s, err = k.statusAt(ctx, endpoint, timeout)
		return err
	})
	return s, last, err
}

func (k *controlClient) statusAt(ctx context.Context, endpoint string, timeout time.Duration) (*control.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	status := &control.Status{}
	err := k.call(endpoint, newRequest(ctx, http.MethodPost, control.StatusPath, nil), status)
	return status, err
}

// ready reports whether an endpoint passes /readyz, which needs no credentials.
func (k *controlClient) ready(ctx context.Context, endpoint string, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := k.exchange(endpoint, newRequest(ctx, http.MethodGet, "/readyz", nil))
	return err == nil && resp.code == http.StatusOK
}

// newRequest returns a request for any endpoint. The exchange method fills in the host.
func newRequest(ctx context.Context, method, path string, body io.Reader) *http.Request {
	req, err := http.NewRequestWithContext(ctx, method, "http://localhost"+path, body)
	must(err)
	return req
}

func jsonRequest(ctx context.Context, path string, body any) *http.Request {
	text, err := json.Marshal(body)
	must(err)
	req := newRequest(ctx, http.MethodPost, path, bytes.NewReader(text))
	req.Header.Set("Content-Type", "application/json")
	return req
}

// call sends a request with the user's credentials, and decodes the response into result.
func (k *controlClient) call(endpoint string, req *http.Request, result any) error {
	if k.cfg.Username != "" {
		req.SetBasicAuth(k.cfg.Username, k.cfg.Password)
	}
	resp, err := k.exchange(endpoint, req)
	if err != nil {
		return err
	}
	if resp.code == http.StatusOK {
		if err := json.Unmarshal(resp.body, result); err != nil {
			return &endpointFailure{endpoint, noResponse, "invalid response: " + err.Error()}
		}
		return nil
	}
	var rejection control.Error
	_ = json.Unmarshal(resp.body, &rejection) // any other body leaves Kind empty
	switch {
	case rejection.Kind == control.Elsewhere:
		return &endpointFailure{endpoint, askElsewhere, rejection.Message}
	case rejection.Kind != "":
		rejection.Message = escapeLines(rejection.Message)
		return &rejection
	case resp.code == http.StatusNotFound:
		return &endpointFailure{endpoint, notManaged, "it runs etcd, or Keelson without --peers"}
	}
	const maxQuoted = 200
	text, _, _ := strings.Cut(string(resp.body[:min(len(resp.body), maxQuoted)]), "\n")
	reason := strings.TrimSpace(fmt.Sprintf("HTTP status %d %s", resp.code, text))
	return &endpointFailure{endpoint, noResponse, cmp.Or(resp.problem, reason)}
}

// escapeLines escapes a message that may have several lines, such as a list of restore points. It indents the later
// lines, so that they cannot pass for other output.
func escapeLines(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	for i, line := range lines {
		lines[i] = safetext.Escape(line)
	}
	return strings.Join(lines, "\n  ")
}

type httpResponse struct {
	code    int
	problem string // why the member serves no clients, if it says so
	body    []byte
}

// exchange sends a request on a new connection and reads the whole response.
func (k *controlClient) exchange(endpoint string, req *http.Request) (httpResponse, error) {
	ctx := req.Context()
	if k.cfg.DialTimeout > 0 {
		limited, cancel := context.WithTimeout(ctx, k.cfg.DialTimeout)
		defer cancel()
		ctx = limited
	}
	conn, cause := k.c.connectTo(ctx, k.cfg.TLS, endpoint, "http/1.1")
	if conn == nil {
		return httpResponse{}, &endpointFailure{endpoint, notConnected, cause}
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Time{}) // from here on, the request's context sets the limit

	network, address, _, secure := dialTarget(endpoint, k.cfg.TLS)
	if network == "tcp" {
		req.Host = address
	}
	transport := &http.Transport{
		DialContext:            func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		DisableKeepAlives:      true,
		ExpectContinueTimeout:  continueTimeout,
		MaxResponseHeaderBytes: maxControlBytes,
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return httpResponse{}, &endpointFailure{endpoint, noResponse, lostCause(err, !secure && !k.heard[endpoint])}
	}
	defer resp.Body.Close()
	k.heard[endpoint] = true
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxControlBytes))
	if err != nil {
		return httpResponse{}, &endpointFailure{endpoint, noResponse, lostCause(err, false)}
	}
	return httpResponse{resp.StatusCode, resp.Header.Get(config.StorageProblemHeader), body}, nil
}

// lostCause says why a connection yielded no response. It leaves out the local port, so that the text stays the same
// from one attempt to the next.
func lostCause(err error, suggestTLS bool) string {
	switch {
	case errors.Is(err, context.DeadlineExceeded), strings.Contains(err.Error(), "remote error: tls:"):
		return tlsCause(err)
	case suggestTLS:
		return "the connection was closed without a response; if the member uses TLS, try https://"
	}
	return "the connection was closed without a response"
}

// exposed reports whether requests to an endpoint cross a network unencrypted.
func (k *controlClient) exposed(endpoint string) bool {
	network, _, host, secure := dialTarget(endpoint, k.cfg.TLS)
	ip, _ := netip.ParseAddr(host) // the zero Addr is not a loopback address
	return !secure && network == "tcp" && host != "localhost" && !ip.IsLoopback()
}

// isKind reports whether err is a member's error of the given kind.
func isKind(err error, kind control.ErrorKind) bool {
	e, ok := errors.AsType[*control.Error](err)
	return ok && e.Kind == kind
}

// withExitCode adds an exit code to one of the client's errors and, where it helps, a hint.
func (k *controlClient) withExitCode(err error) error {
	all, _ := errors.AsType[endpointFailures](err)
	switch {
	case isKind(err, control.NotNeeded):
		return fail(exitExists, err)
	case isKind(err, control.Denied) && k.cfg.Token != "":
		return failf(exitConnection, "%w (this command cannot use --auth-jwt-token)", err)
	case isKind(err, control.Denied), all.has(notConnected, noResponse, askElsewhere):
		return fail(exitConnection, err)
	case all.has(notManaged):
		return fmt.Errorf("%w\nThis command needs members that run with --peers", err)
	}
	return err
}
