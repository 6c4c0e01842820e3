package grpcserver

import (
	"fmt"
	"strings"
	"testing"
)

func TestBandwidthPings(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{})))
	acknowledgment := fmt.Sprintf("ping ack=true %x", bandwidthPingData)
	// exchange makes a call whose response has about the given size, followed by a keepalive ping. It returns the
	// frames that arrive until that ping is acknowledged.
	exchange := func(size int) string {
		id := client.call("/test.Inline/Unary", strings.Repeat("x", size))
		frames := client.until(fmt.Sprintf("headers %d end=true", id))
		client.must(client.fr.WritePing(false, [8]byte{}))
		return frames + "\n" + client.until("ping ack=true 0000")
	}

	exchange(1)
	client.must(client.fr.WritePing(false, bandwidthPingData))
	if got := exchange(bandwidthPingBytes / 2); strings.Contains(got, acknowledgment) {
		t.Fatalf("after small responses, got these frames, want no acknowledgment yet:\n%s", got)
	}
	wantIn(t, exchange(bandwidthPingBytes/2), acknowledgment)

	// A ping that follows a large amount of data measures it, and so must not wait.
	exchange(bandwidthPingBytes / 2)
	client.must(client.fr.WritePing(false, bandwidthPingData))
	wantIn(t, client.until(acknowledgment), acknowledgment)
}
