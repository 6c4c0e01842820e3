package cluster

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"keelson/test/harness"
)

// A talker is a child process of this test binary that stands in for a member in network tests. The
// talkerVariable environment variable holds the addresses on which it listens for peers and for the test. The
// test sends it one command per line:
//
//	send ADDRESS   sends one byte on a connection it keeps; prints ok or the error
//	received       prints how many bytes have come from peers
//	echoes         prints how many of its own bytes came back
const talkerVariable = "KEELSON_CLUSTER_TALKER"

func talk(addresses string) error {
	peerAddr, ourAddr, _ := strings.Cut(addresses, " ")
	peers, err := net.Listen("tcp", peerAddr)
	if err != nil {
		return err
	}
	ours, err := net.Listen("tcp", ourAddr)
	if err != nil {
		return err
	}
	var received, echoes atomic.Int64
	go func() {
		for {
			conn, err := peers.Accept()
			if err != nil {
				return
			}
			go count(io.TeeReader(conn, conn), &received)
		}
	}()
	kept := map[string]net.Conn{}
	for {
		conn, err := ours.Accept()
		if err != nil {
			return err
		}
		lines := bufio.NewScanner(conn)
		for lines.Scan() {
			command, addr, _ := strings.Cut(lines.Text(), " ")
			resp := "ok"
			switch command {
			case "received":
				resp = fmt.Sprint(received.Load())
			case "echoes":
				resp = fmt.Sprint(echoes.Load())
			default:
				if err := send(kept, addr, &echoes); err != nil {
					resp = err.Error()
				}
			}
			fmt.Fprintln(conn, resp)
		}
		conn.Close()
	}
}

func send(kept map[string]net.Conn, addr string, echoes *atomic.Int64) error {
	if kept[addr] == nil {
		conn, err := net.DialTimeout("tcp", addr, patience)
		if err != nil {
			return err
		}
		kept[addr] = conn
		go count(conn, echoes)
	}
	_, err := kept[addr].Write([]byte{'x'})
	return err
}

// count reads r to the end, adding the number of bytes read to n.
func count(r io.Reader, n *atomic.Int64) {
	buf := make([]byte, 100)
	for {
		k, err := r.Read(buf)
		n.Add(int64(k))
		if err != nil {
			return
		}
	}
}

// talker controls a talker process.
type talker struct {
	t     *testing.T
	at    place
	conn  net.Conn
	lines *bufio.Reader
}

func startTalker(t *testing.T, n network, i int) *talker {
	t.Helper()
	at, err := n.place(i)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), talkerVariable+"="+at.peerListen+" "+at.clientAddr)
	p, err := harness.Spawn(cmd, func(cmd *exec.Cmd) error { return n.start(i, cmd) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	w := &talker{t: t, at: at}
	c := &cluster{}
	if err := c.eventually(func(ctx context.Context) (err error) {
		w.conn, err = n.dial(ctx, at.clientAddr)
		return err
	}); err != nil {
		t.Fatalf("connecting to the member: %v; output: %s", err, p.Log)
	}
	t.Cleanup(func() { w.conn.Close() })
	w.lines = bufio.NewReader(w.conn)
	return w
}

func (w *talker) ask(command string) string {
	w.t.Helper()
	if _, err := fmt.Fprintln(w.conn, command); err != nil {
		w.t.Fatal(err)
	}
	line, err := w.lines.ReadString('\n')
	if err != nil {
		w.t.Fatal(err)
	}
	return strings.TrimSpace(line)
}

func (w *talker) number(command string) int {
	w.t.Helper()
	n, err := strconv.Atoi(w.ask(command))
	if err != nil {
		w.t.Fatal(err)
	}
	return n
}

func (w *talker) send(to *talker) {
	w.t.Helper()
	if resp := w.ask("send " + to.at.peerAddr); resp != "ok" {
		w.t.Fatalf("send returned %q, want ok", resp)
	}
}

// await waits until the talker responds to the command with the wanted number.
func (w *talker) await(command string, want int) {
	w.t.Helper()
	c := &cluster{}
	if err := c.eventually(func(context.Context) error {
		if n := w.number(command); n != want {
			return fmt.Errorf("%s: %d, want %d", command, n, want)
		}
		return nil
	}); err != nil {
		w.t.Fatal(err)
	}
}

// stays checks that the response to a command does not change for a while.
func (w *talker) stays(command string, want int) {
	w.t.Helper()
	wait(context.Background(), 400*time.Millisecond)
	if n := w.number(command); n != want {
		w.t.Errorf("%s: %d, want %d still", command, n, want)
	}
}
