package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// namespaces is a network with one namespace per member. Each namespace has a TUN device. This
// process reads the packets of all devices and forwards, delays or drops them.
//
//	member 0 (10.77.0.1) -- tun0 --+
//	member 1 (10.77.0.2) -- tun0 --+-- switch, in this process
//	member 2 (10.77.0.3) -- tun0 --+
//
// A bridge with veth pairs would need netem to delay packets, which some kernels do not have. The
// namespaces have no names and no connection to the host. They end with the threads that use them.
type namespaces struct {
	links *links
	home  int // file descriptor of the host's namespace

	mu    sync.Mutex
	ports map[int]*port
}

// port is one member's namespace.
type port struct {
	tun     *os.File
	ns      int          // its file descriptor
	home    *thread      // runs in the namespace
	delayed atomic.Int64 // number of delayed packets
}

const (
	// mtu is large because every packet is copied through this process.
	mtu = 32 << 10
	// delayedLimit is the maximum number of delayed packets bound for one member. Further packets are dropped.
	delayedLimit = 2000
)

func newNamespaces(l *links) (network, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("not root")
	}
	home, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	n := &namespaces{links: l, home: home, ports: map[int]*port{}}
	if _, err := n.place(0); err != nil {
		n.close()
		return nil, err
	}
	return n, nil
}

func (n *namespaces) kind() string { return "namespaces" }

func address(i int) string { return fmt.Sprintf("10.77.0.%d", i+1) }

func (n *namespaces) place(i int) (place, error) {
	a := address(i)
	at := place{clientAddr: a + ":2379", peerListen: a + ":2380", peerAddr: a + ":2380"}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ports[i] != nil {
		return at, nil
	}
	p := &port{home: newThread()}
	if err := p.home.do(func() error { return p.setUp(i) }); err != nil {
		p.home.end()
		return place{}, err
	}
	n.ports[i] = p
	go n.carry(i, p)
	return at, nil
}

// setUp creates the namespace and its devices. The calling thread stays in the namespace until it exits.
func (p *port) setUp(i int) error {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("unshare: %w", err)
	}
	var err error
	if p.ns, err = unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0); err != nil {
		return err
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	ifr, err := unix.NewIfreq("tun0")
	if err != nil {
		return err
	}
	ifr.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, ifr); err != nil {
		unix.Close(fd)
		return fmt.Errorf("TUNSETIFF: %w", err)
	}
	// The device cannot be polled until it has been configured.
	if err := unix.SetNonblock(fd, true); err != nil {
		return err
	}
	p.tun = os.NewFile(uintptr(fd), "tun0")
	if err := configure("lo", nil); err != nil {
		return err
	}
	return configure("tun0", net.ParseIP(address(i)).To4())
}

// configure sets the address of a device in this thread's namespace and brings the device up.
func configure(name string, addr net.IP) error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(s)
	set := func(request uint, fill func(*unix.Ifreq) error) error {
		ifr, err := unix.NewIfreq(name)
		if err == nil {
			err = fill(ifr)
		}
		if err == nil {
			err = unix.IoctlIfreq(s, request, ifr)
		}
		if err != nil {
			return fmt.Errorf("%s: request %#x: %w", name, request, err)
		}
		return nil
	}
	up := func(r *unix.Ifreq) error { r.SetUint16(unix.IFF_UP | unix.IFF_RUNNING); return nil }
	if addr == nil {
		return set(unix.SIOCSIFFLAGS, up)
	}
	return errors.Join(
		set(unix.SIOCSIFADDR, func(r *unix.Ifreq) error { return r.SetInet4Addr(addr) }),
		set(unix.SIOCSIFMTU, func(r *unix.Ifreq) error { r.SetUint32(mtu); return nil }),
		set(unix.SIOCSIFFLAGS, up),
		set(unix.SIOCSIFNETMASK, func(r *unix.Ifreq) error { return r.SetInet4Addr([]byte{255, 255, 255, 0}) }),
	)
}

// carry forwards the packets of member i until its device is closed.
func (n *namespaces) carry(i int, p *port) {
	buf := make([]byte, mtu+64)
	for {
		k, err := p.tun.Read(buf)
		if err != nil {
			return
		}
		packet := buf[:k]
		if k < 20 || packet[0]>>4 != 4 {
			continue
		}
		n.deliver(i, int(packet[19])-1, packet)
	}
}

// deliver delivers one packet, possibly after a delay. It does not retain the packet slice.
func (n *namespaces) deliver(from, to int, packet []byte) {
	n.mu.Lock()
	p := n.ports[to]
	n.mu.Unlock()
	w, _ := n.links.look(from, to)
	if p == nil || w.cut || n.links.isLost(w) {
		return
	}
	if w.delay == 0 {
		_, _ = p.tun.Write(packet) // TCP retransmits a lost packet
		return
	}
	if p.delayed.Add(1) > delayedLimit {
		p.delayed.Add(-1)
		return
	}
	late := append([]byte(nil), packet...)
	time.AfterFunc(w.delay, func() {
		p.delayed.Add(-1)
		_, _ = p.tun.Write(late)
	})
}

// start starts the process on the thread of the namespace. The process inherits the namespace, and
// the kernel kills it when the thread ends.
func (n *namespaces) start(i int, cmd *exec.Cmd) error {
	n.mu.Lock()
	p := n.ports[i]
	n.mu.Unlock()
	if p == nil {
		return fmt.Errorf("member %d has no namespace", i)
	}
	return p.home.do(cmd.Start)
}

// dial connects to addr from inside the namespace of the member that owns that address.
func (n *namespaces) dial(ctx context.Context, addr string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	ip := net.ParseIP(host).To4()
	if ip == nil {
		return nil, fmt.Errorf("not an address: %q", addr)
	}
	n.mu.Lock()
	p := n.ports[int(ip[3])-1]
	n.mu.Unlock()
	if p == nil {
		return nil, fmt.Errorf("no member has the address %s", addr)
	}
	type result struct {
		conn net.Conn
		err  error
	}
	done := make(chan result, 1)
	go func() {
		runtime.LockOSThread()
		if err := unix.Setns(p.ns, unix.CLONE_NEWNET); err != nil {
			runtime.UnlockOSThread()
			done <- result{nil, err}
			return
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		// If the thread cannot return to the host's namespace, it stays locked and ends with this
		// goroutine.
		if unix.Setns(n.home, unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
		done <- result{conn, err}
	}()
	r := <-done
	return r.conn, r.err
}

func (n *namespaces) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.ports {
		p.home.end()
		p.tun.Close()
		unix.Close(p.ns)
	}
	n.ports = map[int]*port{}
	unix.Close(n.home)
}
