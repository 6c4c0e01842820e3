package transport

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"sync/atomic"
	"syscall"
)

// address is the first line of a server's output. It holds the server's addresses and the DER-encoded
// certificate of its second port.
type address struct {
	Plain, TLS  string
	Certificate []byte
}

// measure holds the measurements that a server returns in response to a command.
type measure struct {
	CPUMicros  int64 // user and system, since the process began
	RSS        int64 // bytes, now
	Anonymous  int64 // bytes of RSS that are not mapped files
	PeakRSS    int64 // bytes, since "settle"
	Goroutines int
	Waiting    int64 // running calls of Wait
	Stopped    bool  // the server has stopped
}

// serveUntilTold is the main function of a process with a server.
func serveUntilTold() error {
	config := serverConfig{counts: new(counters)}
	if err := json.Unmarshal([]byte(os.Getenv(serverVariable)), &config); err != nil {
		return err
	}
	e, err := engineNamed(config.Engine)
	if err != nil {
		return err
	}
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	certificate, identity, err := newCertificate()
	if err != nil {
		return err
	}
	secure, err := listenTLS(identity)
	if err != nil {
		return err
	}
	s := e.serve(config, plain, secure)
	stopped := new(atomic.Bool)
	responses := json.NewEncoder(os.Stdout)
	if err := responses.Encode(address{plain.Addr().String(), secure.Addr().String(), certificate}); err != nil {
		return err
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch lines.Text() {
		case "settle":
			if err := settle(); err != nil {
				return err
			}
		case "stop gracefully":
			go func() {
				s.GracefulStop()
				stopped.Store(true)
			}()
		case "stop":
			s.Stop()
			stopped.Store(true)
		case "measure":
		case "stacks":
			pprof.Lookup("goroutine").WriteTo(os.Stderr, 1)
		default:
			return fmt.Errorf("unknown command %q", lines.Text())
		}
		m, err := measureNow(config.counts)
		if err != nil {
			return err
		}
		m.Stopped = stopped.Load()
		if err := responses.Encode(m); err != nil {
			return err
		}
	}
	return nil
}

// settle frees memory and resets the peak.
func settle() error {
	runtime.GC()
	debug.FreeOSMemory()
	return os.WriteFile("/proc/self/clear_refs", []byte("5"), 0)
}

func measureNow(c *counters) (measure, error) {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return measure{}, err
	}
	m, err := memoryOf(os.Getpid())
	m.CPUMicros = (usage.Utime.Nano() + usage.Stime.Nano()) / 1000
	m.Goroutines = runtime.NumGoroutine()
	m.Waiting = c.waiting.Load()
	return m, err
}
