package server

import (
	"errors"
	"fmt"
	"io"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/server/caller"
)

// streamed merges all messages of a streamed range into one response, and also returns the number of messages.
func (f *fixture) streamed(p *pb.RangeRequest) (all *pb.RangeResponse, pieces int, err error) {
	f.t.Helper()
	all = &pb.RangeResponse{}
	err = f.Reads.RangeStream(f.t.Context(), rangeRequest(f.t, p), func(m caller.RangeSource) error {
		defer m.Close()
		body := make([]byte, m.Size())
		if _, err := io.ReadFull(m, body); err != nil {
			return err
		}
		var piece pb.RangeStreamResponse
		must(f.t, proto.Unmarshal(body, &piece))
		proto.Merge(all, piece.RangeResponse)
		pieces++
		return nil
	})
	return all, pieces, err
}

// TestStreamsSortAsRangesDo checks that a streamed range with a sort target has the same result as a range,
// even if it is longer than one message.
func TestStreamsSortAsRangesDo(t *testing.T) {
	f := newFixture(t, true, nil)
	const keys = 3 * firstChunkKeys
	for i := range keys {
		for range 1 + i*7%4 { // several versions, so that revision order differs from key order
			must(
				t,
				f.put(&pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i*11%keys), Value: fmt.Appendf(nil, "%03d", 999-i*13%keys)}),
			)
		}
	}
	for target := range pb.RangeRequest_SortTarget(len(pb.RangeRequest_SortTarget_name)) {
		for _, limit := range []int64{0, 3, firstChunkKeys, keys - 1, keys, keys + 1} {
			for _, p := range []*pb.RangeRequest{
				{Limit: limit}, {Limit: limit, KeysOnly: true}, {Limit: limit, CountOnly: true}, {Limit: limit, Revision: keys},
			} {
				p.Key, p.RangeEnd, p.SortTarget = []byte("k"), []byte("l"), target
				fr, err := caller.Whole(f.Reads.Range(caller.Blocking(t.Context()), rangeRequest(t, p)))
				must(t, err)
				want := &pb.RangeResponse{}
				must(t, proto.Unmarshal(fr.Bytes(), want))
				fr.Free()
				got, pieces, err := f.streamed(p)
				must(t, err)
				if !proto.Equal(got, want) {
					t.Errorf("%v:\n got %v\nwant %v", p, got, want)
				}
				if target != pb.RangeRequest_KEY && pieces != 1 {
					t.Errorf("%v: got %d pieces, want 1 unless sorted by key", p, pieces)
				}
			}
		}
	}
	later := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Revision: 9999, SortTarget: pb.RangeRequest_VALUE}
	if _, pieces, err := f.streamed(later); pieces != 0 || !errors.Is(err, errs.ErrFutureRev) {
		t.Errorf("stream at a future revision: got %d pieces, %v; want 0, ErrFutureRev", pieces, err)
	}
}
