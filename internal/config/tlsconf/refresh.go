package tlsconf

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/vfs"
)

// RefreshInterval is how often the owner of a Side should call Refresh.
const RefreshInterval = time.Second

// A source is a file, or a certificate and its key, that Refresh watches. Its mutable fields are guarded by
// Side.refreshing.
type source struct {
	names  []string
	limit  int64
	effect string // what happens while the source cannot be loaded
	load   func(contents [][]byte) error

	previous digest // of the previous reading
	loaded   digest // of the reading that was last loaded, successfully or not
	size     int64  // of a large file at its previous reading
	skipped  int    // readings since then
}

// digest identifies the outcome of reading a source, which is either the files' contents or an error.
type digest [sha256.Size]byte

// read returns the contents of the source's files.
func (src *source) read(fsys vfs.FS) (contents [][]byte, sum digest, err error) {
	h := sha256.New()
	for _, name := range src.names {
		data, err := vfs.ReadFile(fsys, name, src.limit)
		if err != nil {
			return nil, sha256.Sum256([]byte(err.Error())), err
		}
		contents = append(contents, data)
		h.Write(data)
	}
	return contents, digest(h.Sum(nil)), nil
}

// maxSkipped is how many readings of a large file are left out in a row.
const maxSkipped = 30

// skip reports whether to leave out a reading, because the source is a large file whose size has not changed. Only a
// revocation list can be that large, and reading it every second would cost too much.
func (src *source) skip(fsys vfs.FS) bool {
	if src.limit <= maxFileBytes {
		return false
	}
	info, err := fsys.Stat(src.names[0])
	same := err == nil && info.Size > maxFileBytes && info.Size == src.size
	if same && src.previous == src.loaded && src.skipped < maxSkipped {
		src.skipped++
		return true
	}
	src.size, src.skipped = info.Size, 0
	return false
}

// Refreshed is what a call of Refresh has found.
type Refreshed struct {
	// Failures is the number of files that have changed and cannot be loaded. Each change counts once.
	Failures int
	// Drain lists the connections that will be closed shortly. The caller should ask their clients to reconnect if
	// the protocol can express that, so that no request is interrupted.
	Drain []*tls.Conn
}

// Refresh rereads the Side's files, and closes the client connections that are no longer trusted and whose turn has
// come. A change takes effect when two calls in a row have read the same content, because the first one may have seen
// a file that was still being written. Refresh blocks for as long as the file system does, but handshakes and Status
// do not wait for it.
func (s *Side) Refresh(now time.Time) (r Refreshed) {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	before := s.trust.Load()
	for _, src := range s.sources {
		if src.skip(s.o.FS) {
			continue
		}
		contents, sum, err := src.read(s.o.FS)
		settled := sum == src.previous
		src.previous = sum
		if !settled || sum == src.loaded {
			continue
		}
		src.loaded = sum
		if err == nil {
			err = src.load(contents)
		}
		s.setFailure(src, err)
		if err != nil {
			r.Failures++
		}
	}
	if s.trust.Load() != before {
		s.verifyAll(now)
	}
	r.Drain = s.closeUntrusted(now)
	return r
}

// Watches reports whether Refresh has any files to watch.
func (s *Side) Watches() bool { return len(s.sources) > 0 }

// setFailure records why a source cannot be loaded. A nil error clears the failure.
func (s *Side) setFailure(src *source, err error) {
	file := strings.Join(src.names, " and ")
	if err != nil {
		s.o.Logger.Warn("cannot load a TLS file; "+src.effect,
			zap.String("endpoint", s.o.Endpoint), zap.String("file", file), zap.Error(err))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		delete(s.mu.failures, src)
		return
	}
	s.mu.failures[src] = Failure{File: file, Err: err, Effect: src.effect}
}

// watch adds a source, and loads it for the first time with the given function.
func (s *Side) watch(src *source, load func(contents [][]byte) error) error {
	contents, sum, err := src.read(s.o.FS)
	if err != nil {
		return err
	}
	src.previous, src.loaded = sum, sum
	s.sources = append(s.sources, src)
	return load(contents)
}

// watchCertificate watches one of the Side's own certificates. Handshakes read the files themselves, so this serves
// only Status and Loads.
func (s *Side) watchCertificate(certFile, keyFile string) error {
	src := &source{names: []string{certFile, keyFile}, limit: maxFileBytes, effect: "new connections fail"}
	src.load = func(contents [][]byte) error {
		pair, err := tls.X509KeyPair(contents[0], contents[1])
		if err != nil {
			return err
		}
		var chain []*x509.Certificate
		for _, der := range pair.Certificate {
			cert, err := x509.ParseCertificate(der)
			if err != nil {
				return err
			}
			chain = append(chain, cert)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mu.own[certFile] = &identity{chain: chain, seen: chain[0].NotBefore}
		s.loads.Add(1)
		return nil
	}
	return s.watch(src, src.load)
}

// watchCAs watches the CA file.
func (s *Side) watchCAs(file string) error {
	load := func(contents [][]byte) error {
		cas, err := parseCAs(file, contents[0])
		if err != nil {
			return err
		}
		s.setCAs(cas)
		return nil
	}
	src := &source{names: []string{file}, limit: maxFileBytes, effect: "the previous CAs stay in force"}
	src.load = func(contents [][]byte) error {
		if err := checkComplete(contents[0]); err != nil {
			return err
		}
		if err := load(contents); err != nil {
			return err
		}
		s.o.Logger.Info("reloaded the trusted CAs", zap.String("endpoint", s.o.Endpoint), zap.String("file", file),
			zap.Int("count", len(s.trust.Load().cas)))
		return nil
	}
	return s.watch(src, load) // At startup, accept every file that etcd accepts.
}

// watchRevocations watches the revocation list for the sake of open connections; handshakes read it themselves.
// The list need not exist at startup, so the first load is left to Refresh.
func (s *Side) watchRevocations(file string) {
	load := func(contents [][]byte) error {
		list, err := x509.ParseRevocationList(contents[0])
		if err != nil {
			return fmt.Errorf("not a revocation list in DER format: %w", err)
		}
		next := *s.trust.Load()
		next.serial++
		next.revoked = make(map[string]bool, len(list.RevokedCertificateEntries))
		for _, entry := range list.RevokedCertificateEntries {
			next.revoked[entry.SerialNumber.String()] = true
		}
		s.trust.Store(&next)
		return nil
	}
	s.sources = append(s.sources, &source{
		names: []string{file}, limit: maxCRLBytes, effect: "new connections with a certificate are rejected", load: load,
	})
}
