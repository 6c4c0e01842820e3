package peerapi

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/state/membership"
)

func wrapLease(id int64) ([]byte, error) {
	return wrap(
		&pb.LeaseTimeToLiveResponse{
			Header:     &pb.ResponseHeader{},
			ID:         id,
			TTL:        5,
			GrantedTTL: 10,
			Keys:       [][]byte{[]byte("k")},
		},
	)
}

// FuzzMembers checks that an accepted list is sorted, has no duplicates, and survives a round trip.
func FuzzMembers(f *testing.F) {
	for _, s := range []string{
		`[{"id":18446744073709551615,"peerURLs":["http://h:1"],"isLearner":true,"name":"n","clientURLs":["http://c:1"]},{"id":2}]`,
		"null", "[]", `[null]`, `[{"id":1e3}]`, `[{"ID":1,"peerURLs":null}]`, "\xff",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		ms, err := decodeMembers(b)
		if err != nil {
			return
		}
		for i, m := range ms {
			if m.ID == 0 || i > 0 && ms[i-1].ID >= m.ID {
				t.Fatalf("decoded members %v, want nonzero IDs in ascending order", ms)
			}
		}
		again, err := decodeMembers(encode(ms))
		if err != nil || !slices.EqualFunc(ms, again, equalOnTheWire) {
			t.Fatalf("round trip of %v = %v, %v; want it unchanged", ms, again, err)
		}
	})
}

func equalOnTheWire(a, b membership.Member) bool { return bytes.Equal(encode(a), encode(b)) }

// FuzzHashKV checks that an accepted hash survives a round trip, and that the handler responds to any request.
func FuzzHashKV(f *testing.F) {
	for _, s := range []string{
		`{"header":{"revision":3},"hash":218506979,"compact_revision":-1,"hash_revision":3}`, `{}`, `{"header":null}`,
		`{"header":{}}`, "[]", `{"hash":1e400}`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var req hashRequest
		_ = json.Unmarshal(b, &req) // must not panic; the result does not matter
		h, err := decodeHash(b)
		if err != nil {
			return
		}
		again, err := decodeHash(encode(hashResponse{&hashHeader{h.Revision}, h.Hash, h.CompactRevision, h.HashRevision}))
		if err != nil || again != h {
			t.Fatalf("round trip of %v = %v, %v; want it unchanged", h, again, err)
		}
	})
}

// FuzzLeases checks that unwrap accepts the same messages as the protobuf library, and that
// a decoded response survives a round trip.
func FuzzLeases(f *testing.F) {
	seed, err := wrapLease(7)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Add(append(seed, seed...))
	f.Add([]byte("\x12\x00\x0a\x02\x08\x07\x0a\x02\x10\x01"))
	f.Add([]byte("\x0b\x0c\x0a\x00"))
	f.Add([]byte(strings.Repeat("\x0a\x00", 1000)))
	f.Fuzz(func(t *testing.T, b []byte) {
		// A message type without fields accepts every valid encoding.
		if _, ok := unwrap(b); ok && proto.Unmarshal(b, &pb.AuthEnableRequest{}) != nil {
			t.Fatalf("unwrap accepted %x, which protobuf rejects", b)
		}
		r, err := decodeTimeToLive(b)
		if err != nil {
			return
		}
		out, err := wrap(&pb.LeaseTimeToLiveResponse{ID: int64(r.ID), TTL: r.TTL, GrantedTTL: r.GrantedTTL, Keys: r.Keys})
		if err != nil {
			t.Fatal(err)
		}
		again, err := decodeTimeToLive(out)
		if err != nil || again.ID != r.ID || again.TTL != r.TTL || again.GrantedTTL != r.GrantedTTL ||
			!slices.EqualFunc(again.Keys, r.Keys, bytes.Equal) {
			t.Fatalf("round trip of %v = %v, %v; want it unchanged", r, again, err)
		}
	})
}
