package e2e

import (
	"path/filepath"
	"testing"

	"google.golang.org/grpc/metadata"
)

// TestHeaderFieldsLogged checks that GODEBUG=http2debug=2 logs the headers that a client or a load balancer
// sends, even for repeated requests.
func TestHeaderFieldsLogged(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := newMember(t, filepath.Join(t.TempDir(), "data"))
	m.env = []string{"GODEBUG=http2debug=2"}
	m.start()
	c := m.client()
	for _, v := range []string{"one", "two"} {
		ctx := metadata.AppendToOutgoingContext(testContext(t), "x-balancer", v)
		for range 3 {
			if _, err := c.Put(ctx, "a", "1"); err != nil {
				t.Fatal(err)
			}
		}
		m.Log.Await(t, `http2: decoded hpack field header field "x-balancer" = "`+v+`"`)
	}
}
