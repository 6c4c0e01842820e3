package transport

import (
	"bufio"
	"context"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
)

// jsonLoads returns loads through the JSON gateway.
func jsonLoads() []load {
	posts := func(clients int, path, body string) func(*crowd) {
		return func(c *crowd) {
			until := time.Now().Add(loadTime)
			parallel(clients, func(int) {
				for c.continues(until) {
					code, err := c.post(c.ctx, path, strings.NewReader(body))
					if err != nil {
						c.wasCut("cut")
					} else {
						c.wasCut(fmt.Sprint(code))
					}
				}
			})
		}
	}
	return []load{
		{name: "JSON: 100 locks wait, names of 200 KB", short: true, json: true, run: func(c *crowd) {
			body := `{"name":"` + base64.StdEncoding.EncodeToString(text(200_000)) + `"}`
			for range 100 {
				go c.post(c.ctx, "/v3/lock/lock", strings.NewReader(body))
			}
			c.linger()
		}},
		{name: "JSON: watches created and cancelled, 4 clients", json: true, run: func(c *crowd) {
			still := c.jsonWatch()
			until := time.Now().Add(2 * loadTime)
			parallel(4, func(int) {
				for c.continues(until) {
					// The number of resets stays below the per-connection limit.
					flood{connections: 1, rounds: 60, reads: true, round: func(w *wire) {
						var ids []uint32
						for range 250 {
							id := w.open(
								false,
								":method",
								"POST",
								":scheme",
								"http",
								":authority",
								"a",
								":path",
								"/v3/watch",
								"content-type",
								"application/json",
							)
							w.to.WriteData(id, true, []byte(`{"create_request":{"key":"eA=="}}`))
							ids = append(ids, id)
						}
						w.flush()
						c.victim.wait(1)
						for _, id := range ids {
							w.to.WriteRSTStream(id, http2.ErrCodeCancel)
						}
					}}.live(c.attacker, 60)
				}
			})
			if err := still(); err != nil {
				c.failure.Store(&err)
			}
		}},
		{name: "JSON: 100 unfinished bodies of 15 MB", json: true, run: func(c *crowd) {
			c.push(
				100,
				c.member.Plain,
				"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 100000000\r\n\r\n"+`{"key":"`,
				15<<20,
			)
		}},
		{name: "JSON: 100 WebSockets, messages of 15 MB", json: true, run: func(c *crowd) {
			c.push(
				100,
				c.member.Plain,
				"GET /v3/watch HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"+
					"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n",
				15<<20,
				[]byte("\x81\xff\x00\x00\x00\x00\x00\xf0\x00\x00\x00\x00\x00\x00"+`{"key":"`)...)
		}},
		{
			name: "JSON: ranges over 60 MB, 8 clients",
			json: true,
			fill: filled("j/", 60, 1<<20),
			run:  posts(8, "/v3/kv/range", `{"key":"AA==","range_end":"AA=="}`),
		},
		{
			name:  "JSON: ranges over 60 MB, 100 unread",
			short: true,
			json:  true,
			fill:  filled("j/", 60, 1<<20),
			run: func(c *crowd) {
				body := `{"key":"AA==","range_end":"AA=="}`
				c.push(
					100,
					c.member.Plain,
					fmt.Sprintf("POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(body), body),
					0,
				)
			},
		},
		{name: "JSON: 500 watchers, 10 puts of 1 MB unread", json: true, run: func(c *crowd) {
			c.jsonWatchers(500, `{"key":"dw=="}`)
			for range 10 {
				c.call(c.conn, kvPut, &pb.PutRequest{Key: []byte("w"), Value: text(1 << 20)})
			}
			c.linger()
		}},
		{
			name:  "JSON: 100 watchers, delete of 30 MB unread",
			short: true,
			json:  true,
			fill:  filled("j/", 30, 1<<20),
			run: func(c *crowd) {
				c.jsonWatchers(100, `{"key":"ai8=","range_end":"ajA=","prev_kv":true}`)
				c.deleteBelow("j/")
				c.linger()
			},
		},
		{
			name: "JSON: logins with passwords of 1.9 MB, 60 clients",
			auth: true,
			fill: func(c *crowd) error { return c.enableAuth("user", []byte("u/"), []byte("u0")) },
			run:  posts(60, "/v3/auth/authenticate", `{"name":"root","password":"`+strings.Repeat("x", 1_900_000)+`"}`),
		},
		{
			name: "JSON: 1,000 nested objects and a million numbers",
			json: true,
			run: posts(
				8,
				"/v3/kv/txn",
				strings.Repeat(
					`{"success":[{"request_txn":`,
					1000,
				)+`{"x":[`+strings.Repeat(
					"1,",
					700_000,
				)+"1]}"+strings.Repeat(
					"}]}",
					1000,
				),
			),
		},
	}
}

// jsonWatch starts a watch through the gateway that is expected to stay open. The returned function returns an
// error if the watch has ended.
func (c *crowd) jsonWatch() (still func() error) {
	ctx, cancel := context.WithCancel(c.ctx)
	resp, err := c.startPost(ctx, "/v3/watch", strings.NewReader(`{"create_request":{"key":"eA=="}}`))
	if err != nil {
		cancel()
		return func() error { return err }
	}
	ended := make(chan string, 1)
	go func() {
		defer resp.Body.Close()
		last := "without an error"
		for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
			last = lines.Text()
		}
		ended <- last
	}()
	return func() error {
		defer cancel()
		select {
		case last := <-ended:
			return fmt.Errorf("the watch of another client ended: %s", last)
		default:
			return nil
		}
	}
}

// jsonWatchers creates n watchers through the gateway, and reads nothing after their creation.
func (c *crowd) jsonWatchers(n int, create string) {
	for range n {
		// The end of the context closes the body.
		_, err := c.startPost(c.ctx, "/v3/watch", strings.NewReader(`{"create_request":`+create+`}`))
		if err != nil {
			c.failure.Store(&err)
			return
		}
	}
}

// push opens n connections. Each connection sends the begin string followed by the given number of bytes, and
// then neither writes nor reads. If the "more" argument has bytes, they are sent after the server responds to
// the begin string.
func (c *crowd) push(n int, address, begin string, size int, more ...byte) {
	rest := append(more, strings.Repeat("a", size)...)
	if c.token != "" {
		begin = strings.Replace(begin, "\r\n", "\r\nAuthorization: "+c.token+"\r\n", 1)
	}
	conns := make([]net.Conn, n)
	parallel(n, func(i int) {
		conn, err := net.DialTimeout("tcp", address, responseTimeout)
		if err != nil {
			c.wasCut("refused")
			return
		}
		conns[i] = conn
		context.AfterFunc(c.ctx, func() { conn.Close() })
		conn.SetWriteDeadline(time.Now().Add(loadTime))
		_, err = conn.Write([]byte(begin))
		if err == nil && more != nil {
			conn.SetReadDeadline(deadline())
			_, err = conn.Read(make([]byte, 1000))
		}
		if err == nil {
			_, err = conn.Write(rest)
		}
		switch {
		case err == nil:
			c.wasCut("taken")
		case isTimeout(err):
			c.heldUp.Add(1)
		default:
			c.wasCut("cut")
		}
	})
	c.linger()
	for _, conn := range conns {
		if conn != nil {
			conn.Close()
		}
	}
}

// fromPeer returns the start of a request that carries raft messages, as another member would send it. Without
// TLS, any client can send such a request.
func (c *crowd) fromPeer(size int) string {
	r, err := c.kv.Range(c.ctx, &pb.RangeRequest{Key: []byte("k")})
	if err != nil {
		c.failure.Store(&err)
	}
	return fmt.Sprintf(
		"POST /raft HTTP/1.1\r\nHost: a\r\nX-Etcd-Cluster-ID: %x\r\nX-Server-From: 1\r\nX-Server-Version: 3.7.1\r\n"+
			"X-Min-Cluster-Version: 3.0.0\r\nContent-Type: application/protobuf\r\nContent-Length: %d\r\n\r\n",
		r.GetHeader().GetClusterId(),
		size,
	)
}

// frameLoads returns loads with small frames and headers that are expensive.
func frameLoads() []load {
	const streams = 100_000
	var windows []http2.Setting // as many as a frame holds
	for i := range 2700 {
		windows = append(windows, http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(65535 + i%2)})
	}
	// onStreams opens 100,000 idle streams and then sends frames.
	onStreams := func(connections, frames int, frame func(w *wire)) func(*crowd) {
		return func(c *crowd) {
			flood{connections: connections, rounds: streams + frames, reads: true, round: func(w *wire) {
				if w.next < 2*streams {
					w.open(false, grpcFields(leaseRenew)...)
				} else {
					frame(w)
				}
			}}.run(c.attacker)
			c.linger()
		}
	}
	headers := func(name string, n int, value string) func(*crowd) {
		var more []string
		for range n {
			more = append(more, name, value)
		}
		return func(c *crowd) {
			flood{
				connections: 1,
				rounds:      streams,
				reads:       true,
				round:       func(w *wire) { w.open(false, grpcFields(leaseRenew, more...)...) },
			}.run(
				c.attacker,
			)
			c.linger()
		}
	}
	return []load{
		{name: "100,000 idle streams", run: onStreams(1, 0, nil)},
		{
			name: "100,000 streams, 5 SETTINGS with 2,700 windows",
			run:  onStreams(1, 5, func(w *wire) { w.to.WriteSettings(windows...) }),
		},
		{
			name: "100,000 streams, 5,000 SETTINGS with a window",
			run:  onStreams(1, 5000, func(w *wire) { w.to.WriteSettings(windows[len(w.out.Bytes())%2]) }),
		},
		{
			name: "100,000 streams, binary metadata of the table",
			run:  headers("x-bin", 15, base64.RawStdEncoding.EncodeToString(text(2700))),
		},
		{name: "100,000 streams, metadata of the table", run: headers("x", 15, string(text(3600)))},
		{name: "100,000 streams with deadlines", run: func(c *crowd) {
			flood{connections: 1, rounds: streams, reads: true, round: func(w *wire) {
				w.open(false, grpcFields(leaseRenew, "grpc-timeout", fmt.Sprintf("%dm", 2000+w.next/50))...)
			}}.run(c.attacker)
			c.linger()
		}},
	}
}

// connectionLoads returns loads with many connections. The member has a low file descriptor limit, and it
// needs descriptors for new files because another client is writing.
func connectionLoads() []load {
	const descriptors = 500
	idle := func(address func(m *member) string, begin string) func(*crowd) {
		return func(c *crowd) {
			parallel(2*descriptors, func(int) {
				conn, err := net.DialTimeout("tcp", address(c.member), time.Second)
				if err != nil {
					c.wasCut("refused")
					return
				}
				fmt.Fprint(conn, begin)
				context.AfterFunc(c.ctx, func() { conn.Close() })
			})
			value := text(1 << 20)
			for range 150 {
				c.call(c.conn, kvPut, &pb.PutRequest{Key: []byte("k"), Value: value})
			}
		}
	}
	client := func(m *member) string { return m.Plain }
	peer := func(m *member) string { return m.peer }
	metrics := func(m *member) string { return m.metrics }
	return []load{
		{name: "1,000 connections for 500 files: clients' port", files: descriptors, run: idle(client, "")},
		{
			name:  "1,000 connections for 500 files: peers' port",
			short: true,
			files: descriptors,
			run:   idle(peer, ""),
		},
		{
			name:  "1,000 connections for 500 files: metrics' port",
			short: true,
			files: descriptors,
			run:   idle(metrics, ""),
		},
		{
			name:  "1,000 half requests for 500 files: peers' port",
			files: descriptors,
			run:   idle(peer, "POST /raft HTTP/1.1\r\nHost: a\r\n"),
		},
		{
			name:  "1,000 half requests for 500 files: clients' port",
			files: descriptors,
			run:   idle(client, "GET /health HTTP/1.1\r\nHost: a\r\nX: "),
		},
		{name: "peers' port: 50 unfinished messages of 60 MB", run: func(c *crowd) {
			c.push(50, c.member.peer, c.fromPeer(64_000_000), 60<<20)
		}},
		{name: "metrics and health, 32 clients", run: func(c *crowd) {
			until := time.Now().Add(loadTime)
			parallel(32, func(i int) {
				for c.continues(until) {
					r, err := http.Get("http://" + c.member.metrics + []string{"/metrics", "/health"}[i%2])
					if err != nil {
						c.wasCut("cut")
						continue
					}
					r.Body.Close()
					c.wasCut(fmt.Sprint(r.StatusCode))
				}
			})
		}},
	}
}
