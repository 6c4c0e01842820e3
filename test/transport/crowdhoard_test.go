package transport

import (
	"bytes"
	"context"
	"net"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
)

// hoardingLoads returns loads that start far more connections, streams or requests than a member can hold, and that
// finish none of them. They spread over several connections, so that limits on one connection do not stop them.
func hoardingLoads() []load {
	// halves announces messages of 1.4 MB and sends half of each, without regard to flow control.
	halves := func(method string) func(*crowd) {
		const frameBytes, frames = 16 << 10, 43
		frame := bytes.Repeat([]byte("a"), frameBytes)
		return func(c *crowd) {
			flood{connections: 40, rounds: 25, reads: true, round: func(w *wire) {
				id := w.open(false, grpcFields(method)...)
				w.to.WriteData(id, false, prefix(0, 2*frames*frameBytes))
				for range frames {
					w.to.WriteData(id, false, frame)
				}
			}}.run(c.attacker)
			c.linger()
		}
	}
	return []load{
		{name: "8 connections with 130,000 idle streams each", short: true, run: func(c *crowd) {
			flood{connections: 8, rounds: 130_000, reads: true, round: func(w *wire) {
				w.open(false, grpcFields(watchWatch)...)
			}}.run(c.attacker)
			c.linger()
		}},
		{name: "15,000 idle connections", short: true, run: func(c *crowd) {
			c.idleConnections(15_000)
			c.linger()
		}},
		{name: "1,000 half-sent puts of 1.4 MB", short: true, run: halves(kvPut)},
		{name: "1,000 half-sent logins of 1.4 MB", run: halves(authLogin)},
		{name: "1,000 logins of 1.9 MB at once", short: true, run: func(c *crowd) {
			body := marshal(&pb.AuthenticateRequest{Name: "root", Password: string(text(1_900_000))})
			anonymous := c.as("")
			for range 20 {
				conn := anonymous.dial()
				for range 50 {
					go func() { _ = anonymous.send(conn, authLogin, body) }() // ends with the load
				}
			}
			c.linger()
		}},
	}
}

// idleConnections opens n connections. A third of them send nothing, a third start HTTP/2, and a third make one
// request over HTTP/1.1. It stops early if this process runs out of file descriptors.
func (c *crowd) idleConnections(n int) {
	const dialers = 8
	preface := bytes.NewBufferString(http2.ClientPreface)
	http2.NewFramer(preface, nil).WriteSettings()
	greetings := [][]byte{nil, preface.Bytes(), []byte("GET /version HTTP/1.1\r\nHost: a\r\n\r\n")}
	parallel(dialers, func(int) {
		for i := range n / dialers {
			conn, err := (&net.Dialer{Timeout: responseTimeout}).DialContext(c.ctx, "tcp", c.member.Plain)
			if err != nil {
				c.wasCut("refused")
				return
			}
			// Closing with a reset frees the port at once. Otherwise a few runs would use up the machine's ports.
			conn.(*net.TCPConn).SetLinger(0)
			context.AfterFunc(c.ctx, func() { conn.Close() })
			conn.Write(greetings[i%len(greetings)])
		}
	})
}
