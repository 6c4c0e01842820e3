package floor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"strings"
	"sync"
)

// memberArg is the first argument of a process that Start has started.
const memberArg = "floor-member"

// logBytes is the size of the log, which is written in a circle. It is filled in advance, so that a sync never has to
// update the file's metadata.
const logBytes = 4096 * largeBytes

// ServeIfMember returns immediately, unless Start has started this process. In that case it serves until it is killed.
func ServeIfMember() {
	if len(os.Args) > 1 && os.Args[1] == memberArg {
		log.Fatal(serve(os.Args[len(os.Args)-1]))
	}
}

// config is the part of a member's configuration file that the floor uses.
type config struct {
	LogPath  string `json:"data-dir"`
	URL      string `json:"listen-peer-urls"`
	Cluster  string `json:"initial-cluster"`
	Security struct {
		CertFile string `json:"cert-file"`
		KeyFile  string `json:"key-file"`
	} `json:"peer-transport-security"`
}

// address returns the host and port at the end of a URL, or of an entry in initial-cluster.
func address(url string) string {
	_, addr, _ := strings.Cut(url, "://")
	return addr
}

type member struct {
	log    *os.File
	leader *Conn // nil at the leader

	mu        sync.Mutex // held by the leader during a request
	followers []*Conn
	offset    int64
}

func serve(configFile string) error {
	b, err := os.ReadFile(configFile)
	if err != nil {
		return err
	}
	var cfg config
	if err := json.Unmarshal(b, &cfg); err != nil {
		return err
	}
	pair, err := tls.LoadX509KeyPair(cfg.Security.CertFile, cfg.Security.KeyFile)
	if err != nil {
		return err
	}
	pool := x509.NewCertPool()
	pool.AddCert(pair.Leaf)
	mutual := &tls.Config{
		Certificates: []tls.Certificate{pair},
		RootCAs:      pool,
		ClientCAs:    pool,
		ClientAuth:   tls.RequireAndVerifyClientCert,
	}
	m := &member{}
	m.log, err = os.Create(cfg.LogPath)
	if err != nil {
		return err
	}
	// Page-sized writes keep the kernel from using large folios, which make every later write and sync more expensive.
	page := make([]byte, os.Getpagesize())
	for at := 0; at < logBytes; at += len(page) {
		if _, err := m.log.Write(page); err != nil {
			return err
		}
	}
	if err := m.log.Sync(); err != nil {
		return err
	}
	listener, err := tls.Listen("tcp", address(cfg.URL), mutual)
	if err != nil {
		return err
	}
	// Connections are accepted while the member dials, because the leader and the followers dial each other.
	connect := sync.OnceValue(func() error { return m.connect(&cfg, mutual) })
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer conn.Close()
			if err := m.serveConn(&Conn{Conn: conn}, connect); !errors.Is(err, io.EOF) {
				log.Print(err)
			}
		}()
	}
}

// connect connects the leader to its followers, or a follower to the leader.
func (m *member) connect(cfg *config, mutual *tls.Config) (err error) {
	urls := strings.Split(cfg.Cluster, ",")
	if address(urls[0]) != address(cfg.URL) {
		m.leader, err = dial(context.Background(), urls[0], mutual)
		return err
	}
	for _, url := range urls[1:] {
		conn, err := dial(context.Background(), url, mutual)
		if err != nil {
			return err
		}
		m.followers = append(m.followers, conn)
	}
	return nil
}

func (m *member) serveConn(c *Conn, connect func() error) error {
	for {
		if _, err := io.ReadFull(c, c.buf[:smallBytes]); err != nil {
			return err
		}
		k := Kind(c.buf[0])
		if _, err := io.ReadFull(c, c.buf[smallBytes:k.requestBytes()]); err != nil {
			return err
		}
		if err := connect(); err != nil {
			return err
		}
		if err := m.handle(c, k); err != nil {
			return err
		}
	}
}

// handle handles the request in c's buffer and responds to it.
func (m *member) handle(c *Conn, k Kind) error {
	respond := func() error {
		_, err := c.Write(c.buf[:k.responseBytes()])
		return err
	}
	switch {
	case k == heartbeat:
		return respond()
	case k == appendEntry:
		return errors.Join(m.store(c.buf[:]), respond())
	case m.leader != nil && k == Put:
		return errors.Join(m.leader.Call(Put), respond())
	case m.leader != nil:
		return errors.Join(m.leader.Call(readIndex), respond())
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	first, second := m.followers[0], m.followers[1]
	if k != Put {
		return errors.Join(first.Call(heartbeat), respond())
	}
	// The leader and the first follower are a quorum, so the response does not wait for the second follower.
	return errors.Join(
		first.send(appendEntry),
		second.send(appendEntry),
		m.store(c.buf[:]),
		first.receive(appendEntry),
		respond(),
		second.receive(appendEntry),
	)
}

// store appends to the log. A follower needs no lock for it, because it has only one connection from the leader.
func (m *member) store(entry []byte) error {
	if _, err := m.log.WriteAt(entry, m.offset); err != nil {
		return err
	}
	m.offset = (m.offset + int64(len(entry))) % logBytes
	return syncData(m.log)
}
