package grpcserver

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/net/http2"
)

// TestHeaderBytesOfOpenStreams checks the limit for the header lists of open streams. A client with
// entries in its dynamic table needs only a few bytes for a long list. The space is free again when
// streams are closed. Cached lists count once.
func TestHeaderBytesOfOpenStreams(t *testing.T) {
	s := serverOf(t, Config{Limits: Limits{MaxOpenHeaderBytes: 50_000}})
	client := raw(t, listen(t, s))
	for range 100 { // the first list is not cached, because it fills the table
		client.open(false, "/test.Inline/Bidi", "long-bin", strings.Repeat("abcd", 500))
	}
	client.must(client.fr.WritePing(false, [8]byte{1}))
	if got := client.until("ping ack=true"); strings.Contains(got, "headers") {
		t.Fatalf("got frames %s, want repeated headers to be accepted", got)
	}
	open := func(i int) uint32 {
		return client.open(false, "/test.Inline/Bidi", "long-bin", strings.Repeat("abcd", 500), "n", fmt.Sprint(i))
	}
	first := client.next
	for i := range 30 {
		open(i)
	}
	rejected := client.until("headers")
	wantIn(t, rejected, "grpc-status=8 grpc-message=too many open streams with headers of their own")
	var id uint32
	if _, err := fmt.Sscanf(
		rejected[strings.LastIndexByte(rejected, '\n')+1:],
		"headers %d",
		&id,
	); err != nil ||
		int(id-first)/2 < 15 {
		t.Fatalf("stream %d was rejected too early, want at least 15 streams accepted from stream %d on", id, first)
	}
	for id := first; id < first+10; id += 2 {
		client.must(client.fr.WriteRSTStream(id, http2.ErrCodeCancel))
	}
	id = open(30)
	client.must(client.fr.WriteData(id, true, framed("x")))
	wantIn(t, client.until(fmt.Sprintf("data %d", id)), "6 bytes")
}

// TestUncachedHeaderBytes checks that a header list is counted again if the cache was cleared and the same
// block is decoded once more.
func TestUncachedHeaderBytes(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{Limits: Limits{MaxOpenHeaderBytes: 50_000}})))
	for i := range 60 {
		client.open(false, "/test.Inline/Bidi", "long-bin", strings.Repeat("abcd", 500))
		client.open(true, "/test.Inline/Bidi", "n", fmt.Sprint(i)) // changes the dynamic table
	}
	client.must(client.fr.WritePing(false, [8]byte{1}))
	wantIn(t, client.until("ping ack=true"), "too many open streams with headers of their own")
}

// TestTotalHeaderBytes checks that connections with few header bytes can open streams when the
// limit for all connections is reached.
func TestTotalHeaderBytes(t *testing.T) {
	s := serverOf(t, Config{Limits: Limits{TotalOpenHeaderBytes: 100_000}})
	l := listen(t, s)
	greedy, modest := raw(t, l), raw(t, l)
	long := strings.Repeat("x", 3000)
	for i := range 100 {
		greedy.open(false, "/test.Inline/Bidi", "long", long, "n", fmt.Sprint(i))
	}
	wantIn(t, greedy.until("headers"), "grpc-status=8")
	id := modest.call("/test.Inline/Unary", "x", "long", long)
	wantIn(t, modest.until(fmt.Sprintf("headers %d end=true", id)), "grpc-status=0")
	greedy.nc.Close()
	s.Stop()
	if n := s.budget.headerBytes.Load(); n != 0 {
		t.Errorf("%d bytes are counted when nothing is open", n)
	}
}

func TestValidBinary(t *testing.T) {
	all := strings.Repeat("any bytes \x00\xff", 700)
	for n := range len(all) {
		if n > 50 && n%97 > 3 {
			continue
		}
		for _, e := range []*base64.Encoding{base64.StdEncoding, base64.RawStdEncoding} {
			text := e.EncodeToString([]byte(all[:n]))
			for _, value := range []string{text, text + "=", text + "A", strings.Replace(text, "b", "!", 1),
				text + "==" + text} {
				_, err := decodeValue("x-bin", value)
				if got := validBinary(value); got != (err == nil) {
					t.Fatalf("%d bytes as %.20q...: validBinary = %v, want it to agree with the decoder's error %v",
						n, value, got, err)
				}
			}
		}
	}
}
