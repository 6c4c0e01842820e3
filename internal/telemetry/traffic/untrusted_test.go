package traffic

import (
	"net"
	"testing"

	"google.golang.org/grpc/peer"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/base/safetext"
)

// FuzzTop checks that the names of clients, groups and keys are printable.
func FuzzTop(f *testing.F) {
	for _, text := range []string{"", "\xff", "/registry/\xff/x", "/registry/a.b/\x1b[2J", "\u009b\u202e\n"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		meter := New(clock.Real{})
		conn := meter.Open()
		conn.Identify(ClientName(text, &peer.Peer{Addr: &net.UnixAddr{Name: text}}), "")
		put := Request{Kind: Put, CPU: 2 * largeCPU}
		conn.Sample(put, []byte(text), conn.Count(put))
		var top keelsonv1.TopResponse
		meter.Top(1, nil, &top)
		for _, rows := range [][]*keelsonv1.Work{top.Clients, top.Groups, top.Keys} {
			if len(rows) != 1 || !safetext.IsPrintable(rows[0].Name) {
				t.Errorf("%q: got %v, want one row with a printable name", text, rows)
			}
		}
	})
}
