package cluster

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os/exec"
	"sync"
	"time"

	"keelson/internal/testing/ports"
)

// relays is a network of TCP relays on loopback, with one relay per peer URL. A relay identifies the
// connecting member by looking up which process owns the socket. While a direction is cut, no bytes are
// forwarded in that direction on any connection. The bytes arrive when the link is restored, as they would
// with TCP retransmission.
type relays struct {
	links *links

	mu     sync.Mutex
	places map[int]place
	procs  map[int]int // member -> process ID
	closed bool
	starts *thread     // starts the members
	closer []io.Closer // listeners and reserved ports
	conns  map[net.Conn]bool
}

const (
	// chunkBytes is the unit of delay and loss.
	chunkBytes = 32 << 10
	// chunksUnderway limits the delayed chunks in one direction of a connection.
	chunksUnderway = 64
	// retransmission is the delay of a lost chunk: TCP's shortest retransmission timeout.
	retransmission = 200 * time.Millisecond
)

func newRelays(l *links) network {
	return &relays{
		links:  l,
		places: map[int]place{},
		procs:  map[int]int{},
		conns:  map[net.Conn]bool{},
		starts: newThread(),
	}
}

func (r *relays) kind() string { return "relays" }

func (r *relays) place(i int) (place, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p, ok := r.places[i]; ok {
		return p, nil
	}
	client, clientPort, err1 := ports.Reserve()
	listen, peerPort, err2 := ports.Reserve()
	l, err3 := net.Listen("tcp", "127.0.0.1:0")
	if err := errors.Join(err1, err2, err3); err != nil {
		return place{}, err
	}
	p := place{clientAddr: client, peerListen: listen, peerAddr: l.Addr().String()}
	r.places[i] = p
	r.closer = append(r.closer, l, clientPort, peerPort)
	go r.accept(i, l, listen)
	return p, nil
}

func (r *relays) start(i int, cmd *exec.Cmd) error {
	if err := r.starts.do(cmd.Start); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.procs[i] = cmd.Process.Pid
	return nil
}

func (r *relays) dial(ctx context.Context, addr string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
}

func (r *relays) close() {
	r.links.heal() // pumps must not wait for a link
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.starts.end()
	}
	r.closed = true
	for _, c := range r.closer {
		c.Close()
	}
	for c := range r.conns {
		c.Close()
	}
}

// keep registers a connection to be closed by the close method. It returns false if the network is already
// closed.
func (r *relays) keep(c net.Conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		c.Close()
		return false
	}
	r.conns[c] = true
	return true
}

func (r *relays) forget(c net.Conn) {
	c.Close()
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.conns, c)
}

func (r *relays) accept(to int, l net.Listener, target string) {
	for {
		in, err := l.Accept()
		if err != nil {
			return
		}
		if r.keep(in) {
			go r.serve(to, in, target)
		}
	}
}

// serve connects an accepted connection to the member behind the relay. Connections that are not
// from a member have no faults.
func (r *relays) serve(to int, in net.Conn, target string) {
	defer r.forget(in)
	from := r.caller(in)
	out, err := net.Dial("tcp", target)
	if err != nil || !r.keep(out) {
		return
	}
	defer r.forget(out)
	var both sync.WaitGroup
	both.Go(func() { r.pump(link{from, to}, in, out) })
	both.Go(func() { r.pump(link{to, from}, out, in) })
	both.Wait()
}

// caller returns the number of the member that has made the connection, or -1.
func (r *relays) caller(in net.Conn) int {
	r.mu.Lock()
	procs := make(map[int]int, len(r.procs))
	for i, pid := range r.procs {
		procs[i] = pid
	}
	r.mu.Unlock()
	i, err := socketOwner(in.RemoteAddr().String(), in.LocalAddr().String(), procs)
	if err != nil {
		return -1
	}
	return i
}

type chunk struct {
	bytes []byte
	due   time.Time
}

// pump forwards one direction of a connection, and closes the connection when it is done.
func (r *relays) pump(way link, from, to net.Conn) {
	queue := make(chan chunk, chunksUnderway)
	stop := make(chan struct{})
	go func() {
		defer close(queue)
		// Most reads return only a few bytes. Allocating a buffer for each read would keep the garbage
		// collector running, and on a busy machine its pauses outlast the members' timeouts.
		buf := make([]byte, chunkBytes)
		for {
			n, err := from.Read(buf)
			if n > 0 {
				w, _ := r.links.look(way.from, way.to)
				due := time.Now().Add(w.delay)
				if r.links.isLost(w) {
					due = due.Add(retransmission)
				}
				select {
				case queue <- chunk{bytes.Clone(buf[:n]), due}:
				case <-stop:
					return
				}
			}
			if err != nil {
				return
			}
		}
	}()
	for c := range queue {
		r.await(way, c.due)
		if _, err := to.Write(c.bytes); err != nil {
			break
		}
	}
	close(stop)
	r.await(way, time.Time{})
	from.Close()
	to.Close()
}

// await waits until the due time, and then until the link is no longer cut or the network is closed.
func (r *relays) await(way link, due time.Time) {
	if d := time.Until(due); !due.IsZero() && d > 0 {
		<-time.After(d)
	}
	for {
		w, changed := r.links.look(way.from, way.to)
		if !w.cut {
			return
		}
		<-changed
	}
}

var errNoOwner = errors.New("no member owns the socket")
