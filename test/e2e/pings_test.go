package e2e

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2"
)

// etcd enforces --grpc-keepalive-min-time everywhere except on a TLS port that also serves HTTP.
func TestPingsByListener(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, row := range []struct {
		name                      string
		secure, split, wantGoAway bool
	}{
		{name: "TLS with HTTP", secure: true},
		{name: "TLS without HTTP", secure: true, split: true, wantGoAway: true},
		{name: "plaintext", wantGoAway: true},
	} {
		t.Run(row.name, func(t *testing.T) {
			var c net.Conn
			if row.secure {
				flags := []string{"--auto-tls", "--peer-auto-tls"}
				if row.split {
					flags = append(flags, "--listen-client-http-urls=http://"+freeAddr(t))
				}
				m := startSecure(t, 1, func(string) []string { return flags })[0]
				config := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}
				c = must(tls.Dial("tcp", m.clientAddr, config))(t)
			} else {
				c = must(net.Dial("tcp", startMember(t).clientAddr))(t)
			}
			defer c.Close()
			if got := pingsCauseGoAway(t, c); got != row.wantGoAway {
				t.Errorf("GOAWAY after frequent pings: got %v, want %v", got, row.wantGoAway)
			}
		})
	}
}

// pingsCauseGoAway sends ten pings, each after the last was acknowledged, and reports whether the
// server ended the connection.
func pingsCauseGoAway(t *testing.T, c net.Conn) bool {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(c.SetDeadline(time.Now().Add(patience)))
	must(io.WriteString(c, http2.ClientPreface))(t)
	framer := http2.NewFramer(c, c)
	check(framer.WriteSettings())
	check(framer.WritePing(false, [8]byte{}))
	for acknowledged := 0; acknowledged < 10; {
		switch must(framer.ReadFrame())(t).(type) {
		case *http2.GoAwayFrame:
			return true
		case *http2.PingFrame:
			acknowledged++
			_ = framer.WritePing(false, [8]byte{}) // it may fail after a GOAWAY that is not read yet
		}
	}
	return false
}
