package etcdctl

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base/safetext"
	"keelson/internal/config"
)

// When a call never reaches a server, gRPC reports only that the deadline was exceeded. To find the real
// cause, etcdctl connects to each endpoint again, one step at a time, and reports the first step that fails.

// Limits on that diagnosis.
const (
	causeTimeout      = 2 * time.Second // for all endpoints together
	maxCauseEndpoints = 3
)

// http2Preface is the start of an HTTP/2 connection: the preface and an empty SETTINGS frame (RFC
// 9113, section 3.4).
const http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00"

// withCause annotates err with the reason why the endpoints are unreachable. Errors that came from a server
// are returned unchanged.
func (c *ctl) withCause(err error, cfg clientv3.Config, endpoints ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), causeTimeout)
	defer cancel()
	return c.explain(ctx, err, cfg, endpoints...)
}

// explain is like withCause, but uses the deadline of ctx.
func (c *ctl) explain(ctx context.Context, err error, cfg clientv3.Config, endpoints ...string) error {
	var known *unreachable
	if c.Dial == nil || err == nil || !timedOut(err) || errors.As(err, &known) {
		return err
	}
	endpoints = endpoints[:min(len(endpoints), maxCauseEndpoints)]
	found := make([]chan string, len(endpoints))
	for i, endpoint := range endpoints {
		found[i] = make(chan string, 1)
		go func() { found[i] <- c.cause(ctx, cfg.TLS, endpoint) }() // ends with ctx
	}
	var causes []string
	for i, endpoint := range endpoints {
		if cause := <-found[i]; cause != "" {
			causes = append(causes, endpoint+": "+cause)
		}
	}
	if len(causes) == 0 {
		return err
	}
	return &unreachable{err, strings.Join(causes, "; ")}
}

// unreachable is the error returned when a call reached no endpoint. It includes the reason.
type unreachable struct {
	err    error
	causes string
}

func (u *unreachable) Error() string { return fmt.Sprintf("%v (%s)", u.err, u.causes) }
func (u *unreachable) Unwrap() error { return u.err }

// timedOut reports whether err may be due to a missing connection.
func timedOut(err error) bool {
	if errors.Is(err, context.DeadlineExceeded) {
		return true
	}
	code := status.Code(err)
	return code == codes.DeadlineExceeded || code == codes.Unavailable
}

// cause returns the reason why an endpoint does not respond to HTTP/2, with a hint on how to fix it. It
// returns "" if the endpoint responds.
func (c *ctl) cause(ctx context.Context, settings *tls.Config, endpoint string) string {
	conn, cause := c.connectTo(ctx, settings, endpoint, "h2")
	if conn == nil {
		return cause
	}
	defer conn.Close()
	_, err := io.WriteString(conn, http2Preface)
	if err != nil {
		return cmp.Or(c.storageCause(ctx, settings, endpoint), err.Error())
	}
	if deadline, ok := ctx.Deadline(); ok {
		// A member that is not ready lets the connection wait, so leave time to ask it for the reason.
		_ = conn.SetReadDeadline(deadline.Add(-causeTimeout / 4)) // fails only if deadlines are not supported
	}
	header := make([]byte, 9) // of the server's SETTINGS frame
	_, err = io.ReadFull(conn, header)
	if err == nil && header[3] == 4 {
		return ""
	}
	if cause := c.storageCause(ctx, settings, endpoint); cause != "" {
		return cause
	}
	_, address, _, secure := dialTarget(endpoint, settings)
	switch {
	case secure && err != nil:
		return tlsCause(err)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "connected, but the server is not responding"
	}
	return "the server does not speak HTTP/2 without TLS; try https://" + address
}

// storageCause returns the reason why a member closes gRPC connections, as reported by its /readyz endpoint: its
// storage has failed, or it is waiting for its peers. It returns "" if there is none or the endpoint cannot be read.
func (c *ctl) storageCause(ctx context.Context, settings *tls.Config, endpoint string) string {
	conn, _ := c.connectTo(ctx, settings, endpoint, "http/1.1")
	if conn == nil {
		return ""
	}
	defer conn.Close()
	_, err := io.WriteString(conn, "GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n")
	if err != nil {
		return ""
	}
	resp, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, 4<<10)), nil) // only the header is needed
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	return safetext.Escape(resp.Header.Get(config.StorageProblemHeader))
}

// connectTo dials an endpoint and, if it uses TLS, performs the handshake with the given ALPN protocol. On
// failure it returns nil and the cause.
func (c *ctl) connectTo(ctx context.Context, settings *tls.Config, endpoint, protocol string) (net.Conn, string) {
	network, address, host, secure := dialTarget(endpoint, settings)
	conn, err := c.Dial(ctx, network, address)
	if err != nil {
		return nil, dialCause(err)
	}
	if deadline, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(deadline) // fails only if the connection does not support deadlines
	}
	if !secure {
		return conn, ""
	}
	if settings == nil {
		settings = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	settings = settings.Clone()
	settings.NextProtos = []string{protocol}
	if settings.ServerName == "" {
		settings.ServerName = host
	}
	encrypted := tls.Client(conn, settings)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		_ = conn.Close() // the handshake error is more informative
		return nil, tlsCause(err)
	}
	return encrypted, ""
}

// dialTarget parses an endpoint like clientv3.
func dialTarget(endpoint string, settings *tls.Config) (network, address, host string, secure bool) {
	scheme, rest, _ := strings.Cut(endpoint, ":")
	switch {
	case scheme == "unix" || scheme == "unixs":
		socket := strings.TrimPrefix(rest, "//")
		return "unix", socket, withoutPort(path.Base(socket)), scheme == "unixs" || settings != nil
	case !strings.HasPrefix(rest, "//"):
		return "tcp", endpoint, withoutPort(endpoint), settings != nil
	}
	address = urlHost(endpoint)
	return "tcp", address, withoutPort(address), scheme == "https"
}

// urlHost returns the host and port of a URL, or the whole text if it is not a URL.
func urlHost(text string) string {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return text
	}
	return u.Host
}

func withoutPort(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	return host
}

func dialCause(err error) string {
	var dns *net.DNSError
	switch {
	case errors.As(err, &dns):
		return dns.Error()
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused; is a member running there?"
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return "the connection attempt timed out; check the address and any firewalls"
	}
	return err.Error()
}

func tlsCause(err error) string {
	var unknown x509.UnknownAuthorityError
	var plain tls.RecordHeaderError
	var alert tls.AlertError
	switch {
	case errors.As(err, &unknown):
		return unknown.Error() + "; pass the server's CA with --cacert"
	case errors.As(err, &plain):
		return "the server does not speak TLS; try http://"
	case errors.As(err, &alert), strings.Contains(err.Error(), "remote error: tls:"):
		return err.Error() + "; check --cert and --key"
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return "connected, but the server is not responding"
	}
	return err.Error()
}
