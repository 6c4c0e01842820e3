package compat

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
)

// openedStream holds one stream to each cluster. The streams stay open while the test continues.
type openedStream struct {
	question
	sides [2]grpc.ClientStream
}

// open opens a stream and sends the first request. If question.stream is false, no other request
// follows.
func (p *pair) open(t *testing.T, q question) *openedStream {
	t.Helper()
	o := &openedStream{question: q}
	p.must(t, func(c *cluster) error {
		ctx, cancel := context.WithTimeout(context.Background(), 4*callLimit)
		t.Cleanup(cancel)
		if q.leader {
			ctx = metadata.AppendToOutgoingContext(ctx, "hasleader", "true")
		}
		stream, err := openStream(ctx, c.node(q.at).conn, q.m.path)
		if err != nil {
			return err
		}
		o.sides[p.side(c)] = stream
		return nil
	})
	o.send(t, p, q.request)
	if !q.stream {
		p.must(t, func(c *cluster) error { return o.sides[p.side(c)].CloseSend() })
	}
	return o
}

// send sends the same request to both clusters.
func (o *openedStream) send(t *testing.T, p *pair, request func(*cluster) proto.Message) {
	t.Helper()
	for i, c := range p.sides {
		body, err := proto.Marshal(request(c))
		must(t, err)
		o.sides[i].SendMsg(body) // receiving returns the error
	}
}

// next compares the next responses of both clusters.
func (o *openedStream) next(t *testing.T, p *pair, when string) {
	t.Helper()
	var said [2]string
	began := time.Now()
	p.each(func(i int, _ string) {
		var body []byte
		err := o.sides[i].RecvMsg(&body)
		response := o.m.response()
		if err == nil {
			err = proto.Unmarshal(body, response)
		}
		said[i] = p.sides[i].say(response, err)
	})
	if testing.Verbose() {
		t.Logf("%v stream %s, %s: %s", time.Since(began).Round(time.Millisecond), o.question, when, said[0])
	}
	if said[0] != said[1] {
		t.Errorf("stream %s, %s\n   etcd:    %s\n   keelson: %s", o.question, when, said[0], said[1])
	}
}

// alive checks that both streams still work. It does not compare revisions.
func (o *openedStream) alive(t *testing.T, p *pair) {
	t.Helper()
	p.must(t, func(c *cluster) error {
		var body []byte
		return o.sides[p.side(c)].RecvMsg(&body)
	})
}

// longStreams are streams that are open when a member loses its leader.
type longStreams struct {
	watch, leaderWatch *openedStream
	keep, leaderKeep   *openedStream
	leaderObserve      *openedStream
}

func openStreams(t *testing.T, p *pair, at string) *longStreams {
	request := equally(watchOf("every"))
	keep := equally(&pb.LeaseKeepAliveRequest{ID: 70})
	l := &longStreams{
		watch:       p.open(t, question{at: at, m: rpcWatch, request: request, stream: true}),
		leaderWatch: p.open(t, question{at: at, m: rpcWatch, request: request, leader: true, stream: true}),
		keep:        p.open(t, question{at: at, m: rpcKeepAlive, request: keep, stream: true}),
		leaderKeep:  p.open(t, question{at: at, m: rpcKeepAlive, request: keep, leader: true, stream: true}),
		leaderObserve: p.open(t, question{at: at, m: rpcObserve, leader: true,
			request: equally(&v3electionpb.LeaderRequest{Name: []byte("nobody")})}),
	}
	// grpc.health.v1.Health/Watch is row N2 of docs/reference/compat.md.
	for _, o := range []*openedStream{l.watch, l.leaderWatch, l.keep, l.leaderKeep} {
		o.next(t, p, "first")
	}
	return l
}

// lost compares which streams end while there is no leader, and how.
func (l *longStreams) lost(t *testing.T, p *pair) {
	for _, o := range []*openedStream{l.leaderWatch, l.leaderKeep, l.leaderObserve} {
		o.next(t, p, "without a leader")
	}
	l.watch.send(t, p, equally(watchOf("other")))
	l.watch.next(t, p, "without a leader")
	progress := &pb.WatchRequest{
		RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}},
	}
	l.watch.send(t, p, equally(progress))
	l.watch.next(t, p, "progress, without a leader")
	l.keep.send(t, p, equally(&pb.LeaseKeepAliveRequest{ID: 70}))
	l.keep.next(t, p, "without a leader")
}

// found compares the streams when there is a leader again.
func (l *longStreams) found(t *testing.T, p *pair, at string) {
	p.same(t, question{at: at, m: rpcPut, request: equally(&pb.PutRequest{Key: []byte("other"), Value: []byte("again")})})
	l.watch.next(t, p, "with a leader again")
}

// leases makes lease calls on the given members. Lease IDs are numbered from the "first" argument.
func leases(t *testing.T, p *pair, first int64, members ...string) {
	for i, at := range members {
		id := first + int64(i)
		for _, q := range []question{
			{m: rpcGrant, request: equally(&pb.LeaseGrantRequest{ID: id, TTL: 105})},
			{m: rpcGrant, request: equally(&pb.LeaseGrantRequest{ID: id, TTL: 105})},
			{m: rpcGrant, request: equally(&pb.LeaseGrantRequest{ID: 7777, TTL: 1 << 40})},
			{m: rpcPut, request: equally(&pb.PutRequest{Key: []byte("leased"), Lease: id})},
			{m: rpcPut, request: equally(&pb.PutRequest{Key: []byte("leased"), Lease: 777})},
			{m: rpcKeepAlive, request: equally(&pb.LeaseKeepAliveRequest{ID: id}), stream: true},
			{m: rpcKeepAlive, request: equally(&pb.LeaseKeepAliveRequest{ID: 777}), stream: true},
			{m: rpcKeepAlive, request: equally(&pb.LeaseKeepAliveRequest{}), stream: true},
			{m: rpcTimeToLive, request: equally(&pb.LeaseTimeToLiveRequest{ID: id, Keys: true})},
			{m: rpcTimeToLive, request: equally(&pb.LeaseTimeToLiveRequest{ID: id})},
			{m: rpcTimeToLive, request: equally(&pb.LeaseTimeToLiveRequest{ID: 777, Keys: true})},
			{m: rpcRevoke, request: equally(&pb.LeaseRevokeRequest{ID: 777})},
			{m: rpcLeases, request: equally(&pb.LeaseLeasesRequest{})},
		} {
			q.at = at
			p.same(t, q)
		}
		other := members[(i+1)%len(members)]
		p.same(t, question{at: other, m: rpcKeepAlive, request: equally(&pb.LeaseKeepAliveRequest{ID: id}), stream: true})
		p.same(t, question{at: other, m: rpcRevoke, request: equally(&pb.LeaseRevokeRequest{ID: id})})
		p.same(t, question{at: at, m: rpcRange, request: equally(&pb.RangeRequest{Key: []byte("leased")})})
		p.same(t, question{at: at, m: rpcTimeToLive, request: equally(&pb.LeaseTimeToLiveRequest{ID: id, Keys: true})})
	}
}
