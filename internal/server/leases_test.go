package server

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
)

// TestAsyncLeases checks that asynchronous grants and revokes of leases have the same responses and errors
// as the blocking methods.
func TestAsyncLeases(t *testing.T) {
	f := newFixture(t, true, nil)
	grant := func(r wire.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
		c := newTold()
		_, err := start(f.LeaseGrant, &r, c)
		must(t, err)
		f.Submit()
		got := c.once(t)
		var resp pb.LeaseGrantResponse
		must(t, proto.Unmarshal(got.msg, &resp))
		return &resp, got.err
	}
	revoke := func(r wire.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
		c := newTold()
		_, err := start(f.LeaseRevoke, &r, c)
		must(t, err)
		f.Submit()
		got := c.once(t)
		var resp pb.LeaseRevokeResponse
		must(t, proto.Unmarshal(got.msg, &resp))
		return &resp, got.err
	}
	chosen, err := grant(wire.LeaseGrantRequest{TTL: 30})
	must(t, err)
	given, err := grant(wire.LeaseGrantRequest{TTL: 60, ID: 7})
	must(t, err)
	if chosen.ID <= 0 || chosen.TTL != 30 || given.ID != 7 || given.TTL != 60 || given.Header.GetMemberId() != ownID {
		t.Fatalf("grants = %v and %v, want a generated ID with TTL 30 and ID 7 with TTL 60", chosen, given)
	}
	if _, err := grant(wire.LeaseGrantRequest{TTL: 60, ID: 7}); !errors.Is(err, errs.ErrLeaseExist) {
		t.Fatalf("second grant of lease 7: got error %v, want %v", err, errs.ErrLeaseExist)
	}
	must(t, f.put(&pb.PutRequest{Key: []byte("k"), Lease: 7}))
	gone, err := revoke(wire.LeaseRevokeRequest{ID: 7})
	must(t, err)
	if gone.Header.GetRevision() != 3 {
		t.Fatalf("revision = %d, want the delete's revision, 3", gone.Header.GetRevision())
	}
	if _, err := revoke(wire.LeaseRevokeRequest{ID: 7}); !errors.Is(err, errs.ErrLeaseNotFound) {
		t.Fatalf("second revocation of lease 7: got error %v, want %v", err, errs.ErrLeaseNotFound)
	}
	left, err := f.Leases.LeaseLeases(t.Context())
	must(t, err)
	if len(left.Leases) != 1 || left.Leases[0].ID != chosen.ID {
		t.Fatalf("remaining leases = %v, want only lease %d", left.Leases, chosen.ID)
	}
}
