package grpcserver

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"keelson/internal/base/memory"
)

// A client with entries in its dynamic table needs only a few bytes for a long header list. Each list is charged,
// but streams that share a cached list pay for it once.
func TestHeaderListsAreCharged(t *testing.T) {
	const streams, listBytes = 50, 2000
	s := serverOf(t, Config{})
	client := raw(t, listen(t, s))
	long := strings.Repeat("abcd", listBytes/4)
	for range streams {
		client.open(false, "/test.Inline/Bidi", "long-bin", long)
	}
	client.roundTrip()
	shared := charged(s, memory.Requests)
	if limit := streams*streamBytes + 4*listBytes; shared > limit {
		t.Errorf("streams with the same headers are charged %d bytes, want at most %d", shared, limit)
	}
	for i := range streams {
		client.open(false, "/test.Inline/Bidi", "long-bin", long, "n", fmt.Sprint(i))
	}
	client.roundTrip()
	if got, want := charged(s, memory.Requests)-shared, streams*(streamBytes+listBytes); got < want {
		t.Errorf("streams with different headers are charged %d bytes, want at least %d", got, want)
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
