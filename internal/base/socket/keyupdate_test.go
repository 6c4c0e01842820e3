//go:build unix

package socket

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"io"
	"net"
	"regexp"
	"testing"
	"testing/synctest"
)

// fullSocket is a Nonblocking connection that never accepts anything immediately.
type fullSocket struct{ net.Conn }

func (fullSocket) TryWrite([]byte) int { return 0 }

// keyUpdater encrypts a TLS 1.3 client's records by hand, because crypto/tls never asks for new keys (RFC 8446,
// sections 4.6.3, 5.2 and 7).
type keyUpdater struct {
	t        *testing.T
	secret   []byte
	sequence byte
}

// expand is HKDF-Expand-Label with the current secret.
func (k *keyUpdater) expand(label string, size byte) []byte {
	label = "tls13 " + label
	b, err := hkdf.Expand(sha256.New, k.secret, string([]byte{0, size, byte(len(label))})+label+"\x00", int(size))
	must(k.t, err)
	return b
}

// record returns a record with the given content, whose last byte is the content type.
func (k *keyUpdater) record(content ...byte) []byte {
	block, err := aes.NewCipher(k.expand("key", 16))
	must(k.t, err)
	gcm, err := cipher.NewGCM(block)
	must(k.t, err)
	nonce := k.expand("iv", 12)
	nonce[11] ^= k.sequence
	k.sequence++
	header := []byte{23, 3, 3, 0, byte(len(content) + gcm.Overhead())}
	return append(header, gcm.Seal(nil, nonce, content, header)...)
}

// update returns a KeyUpdate that demands a reply, and one byte of data, without which TLS would soon give up.
func (k *keyUpdater) update() []byte {
	const handshake, data = 22, 23
	b := k.record(24, 0, 0, 1, 1, handshake)
	k.secret, k.sequence = k.expand("traffic upd", sha256.Size), 0
	return append(b, k.record('x', data)...)
}

// provoke has a server with a full socket read the given number of KeyUpdates, and returns the error of that read. If
// a reply to one of them blocks, the synctest bubble deadlocks.
func provoke(t *testing.T, updates int) (link, error) {
	here, there := net.Pipe()
	t.Cleanup(func() { _ = there.Close() })
	var keys bytes.Buffer
	server, client := secure(t, Wrap(fullSocket{here}), there, &keys)
	if client.ConnectionState().CipherSuite != tls.TLS_AES_128_GCM_SHA256 {
		t.Skip("the test encrypts with AES, which crypto/tls does not prefer on this CPU")
	}
	logged := regexp.MustCompile(`CLIENT_TRAFFIC_SECRET_0 \w+ (\w+)`).FindStringSubmatch(keys.String())
	secret, err := hex.DecodeString(logged[1])
	must(t, err)
	k := keyUpdater{t: t, secret: secret}
	var records []byte
	for range updates {
		records = append(records, k.update()...)
	}
	w := NewWriter(server)
	go func() { _, _ = there.Write(records) }() // the read below fails if this does
	_, err = io.ReadFull(server, make([]byte, updates))
	return link{w, server, client}, err
}

// TestKeyUpdateOnFullSocket checks that the reply to a KeyUpdate waits in the backlog, and keeps its place.
func TestKeyUpdateOnFullSocket(t *testing.T) {
	certificates() // outside the bubble, because it uses the network
	synctest.Test(t, func(t *testing.T) {
		l, err := provoke(t, 3)
		must(t, err)
		if l.TryWrite([]byte("first ")) {
			t.Fatal("TryWrite to a full socket = true, want false")
		}
		go func() { _ = l.Write([]byte("second")) }() // the read below fails if this does
		got := make([]byte, len("first second"))
		_, err = io.ReadFull(l.there, got)
		if string(got) != "first second" || err != nil {
			t.Errorf("the client read %q and error %v, want \"first second\"", got, err)
		}
	})
}

func TestBacklogIsBounded(t *testing.T) {
	certificates() // outside the bubble, because it uses the network
	synctest.Test(t, func(t *testing.T) {
		const replyBytes = 27
		l, err := provoke(t, maxBacklog/replyBytes+100)
		if err == nil {
			t.Error("the server read the whole flood, want an error that ends the connection")
		}
		if got := len(*l.bottom.backlog); got > maxBacklog {
			t.Errorf("the backlog has %d bytes, want at most %d", got, maxBacklog)
		}
	})
}
