package catchup

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestExportsAtOnce checks that an export waits while another export computes its layout, but does not wait for the
// other export's client.
func TestExportsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.applied = 1
		export := func(send func() error) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return f.Export(ctx, func(*pb.SnapshotResponse) error { return send() })
		}
		read := func() error { return nil }
		must(t, export(func() error { return export(read) }))
		f.layouts <- struct{}{}
		if err := export(read); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("export during another layout: got error %v, want %v", err, context.DeadlineExceeded)
		}
	})
}
