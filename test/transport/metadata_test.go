package transport

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
)

// TestMetadata sends metadata that sometimes repeats, while the header blocks constantly change the
// compression table. Handlers must always get the right metadata, even if the server caches header blocks.
func TestMetadata(t *testing.T) {
	const clients, calls = 4, 400
	for _, engine := range engines(t) {
		t.Run(engine, func(t *testing.T) {
			conn := start(t, serverConfig{Engine: engine, Streams: 100}).dial(t, false)
			defer time.AfterFunc(2*responseTimeout, func() { conn.Close() }).Stop()
			parallel(clients, func(i int) {
				r := rand.New(rand.NewPCG(2, uint64(i)))
				for range calls {
					key, value, size := r.IntN(6), r.IntN(3), []int{0, 1, 10, 300}[r.IntN(4)]
					name, sent := fmt.Sprintf("x-key-%d", key), fmt.Sprintf("%d-%s", value, strings.Repeat("v", size))
					service := []string{echoService, inlineEchoService}[r.IntN(2)]
					resp := new(testpb.Payload)
					ctx := t.Context()
					if r.IntN(4) > 0 {
						ctx = metadata.AppendToOutgoingContext(ctx, name, sent)
					} else {
						name = ""
					}
					if r.IntN(8) == 0 { // deadlines always differ, so this header block never repeats
						var cancel context.CancelFunc
						ctx, cancel = context.WithTimeout(ctx, responseTimeout)
						defer cancel()
					}
					if err := conn.Invoke(ctx, "/"+service+"/Tell", new(testpb.Payload), resp); err != nil {
						t.Error(err)
						return
					}
					text := string(resp.Body)
					if name != "" && !strings.Contains(text, fmt.Sprintf(" %s=%q", name, []string{sent})) ||
						strings.Count(text, " x-key-") != min(1, len(name)) || !strings.Contains(text, "method=/"+service+"/Tell ") {
						t.Errorf("sent %q %q to %s, and its handler knows: %s", name, sent, service, text)
						return
					}
				}
			})
		})
	}
}
