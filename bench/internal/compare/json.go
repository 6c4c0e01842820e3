package compare

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"keelson/bench/internal/lean"
)

// jsonKeys is the number of keys that the JSON workloads use, and jsonValueBytes is the size of their values.
const (
	jsonKeys       = 1000
	jsonValueBytes = 256
)

// jsonLoad is one kind of request to the JSON gateway.
type jsonLoad struct {
	name, path string
	body       func(s *system) string
	want       string // text that every response contains
}

// jsonStage returns the requests that Patroni and APISIX make most. Each client has an HTTP/1.1 connection of its own.
func jsonStage(o *options) stage {
	st := stage{name: "json", fill: func(ctx context.Context, s *system) error {
		_, fillErr := s.fill(ctx, keyPrefix, jsonKeys, jsonValueBytes)
		_, grantErr := s.grant(ctx, 1, leases, 3600)
		return errors.Join(fillErr, grantErr)
	}}
	encode := base64.StdEncoding.EncodeToString
	key := func() string { return encode(appendKey(nil, keyPrefix, rand.IntN(jsonKeys))) }
	loads := []jsonLoad{
		{"get", "/v3/kv/range", func(*system) string { return `{"key": "` + key() + `"}` }, `"kvs"`},
		{"put", "/v3/kv/put", func(s *system) string {
			return `{"key": "` + key() + `", "value": "` + encode(s.values.random(jsonValueBytes)) + `"}`
		}, `"revision"`},
		{"renew", "/v3/lease/keepalive", func(*system) string {
			return fmt.Sprintf(`{"ID": "%d"}`, rand.IntN(leases)+1)
		}, `"TTL"`},
	}
	for _, l := range loads {
		for _, n := range pick(o.clients > 0, []int{o.clients}, []int{1, 32}) {
			st.works = append(st.works, work{
				name:      fmt.Sprintf("%s-%d-clients", l.name, n),
				oneClient: true,
				goals:     []goal{{of: cpu, bound: 0.6}},
				run: func(ctx context.Context, s *system) (turn, error) {
					return (&jsonRun{jsonLoad: l, s: s}).run(ctx, n)
				},
			})
		}
	}
	return st
}

// jsonRun is one turn of a jsonLoad.
type jsonRun struct {
	jsonLoad
	s               *system
	measuring, over atomic.Bool

	mu     sync.Mutex
	result lean.Result
}

func (r *jsonRun) run(ctx context.Context, clients int) (turn, error) {
	var wg sync.WaitGroup
	addrs, failures := r.s.addrs(), make([]error, clients)
	for i := range clients {
		wg.Go(func() { failures[i] = r.client(ctx, addrs[i%len(addrs)]) })
	}
	m := &meter{s: r.s}
	err := errors.Join(sleep(ctx, r.s.o.warmUp()), m.edge())
	r.measuring.Store(true)
	err = errors.Join(err, sleep(ctx, r.s.o.duration))
	r.over.Store(true)
	err = errors.Join(err, m.edge())
	wg.Wait()
	if err := errors.Join(append(failures, err)...); err != nil {
		return nil, err
	}
	return m.requests(&r.result)
}

// client sends one request at a time until the turn is over.
func (r *jsonRun) client(ctx context.Context, addr string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for in := bufio.NewReader(conn); !r.over.Load(); {
		begin := time.Now()
		if err := r.post(conn, in); err != nil {
			return err
		}
		took := time.Since(begin)
		if r.measuring.Load() && !r.over.Load() {
			r.mu.Lock()
			r.result.Took[0].Add(took)
			r.mu.Unlock()
		}
	}
	return nil
}

func (r *jsonRun) post(conn net.Conn, in *bufio.Reader) error {
	const format = "POST %s HTTP/1.1\r\nHost: localhost\r\nUser-Agent: bench\r\nAccept-Encoding: identity\r\n" +
		"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
	body := r.body(r.s)
	if _, err := fmt.Fprintf(conn, format, r.path, len(body), body); err != nil {
		return err
	}
	resp, err := http.ReadResponse(in, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err == nil && !bytes.Contains(got, []byte(r.want)) {
		err = fmt.Errorf("the response to %s is %s %q, want one with %s", r.path, resp.Status, got, r.want)
	}
	return err
}
