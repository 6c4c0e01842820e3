package compat

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// question is a call that is sent to both clusters.
type question struct {
	at      string // name of the member
	m       method
	request func(c *cluster) proto.Message
	limit   time.Duration // timeout of the client; 0: callLimit
	leader  bool          // whether to send the "hasleader" metadata
	stream  bool          // the RPC is a stream
	// removesItself means that the member removes itself. etcd then stops immediately, so it may
	// return an error.
	removesItself bool
	// changesVersion means that the leader changes the cluster version at its next check. The response may
	// contain either the old or the new version.
	changesVersion bool
	note           string
}

func (q question) String() string {
	text := q.at + " " + q.m.path
	if q.note != "" {
		text += " " + q.note
	}
	if q.leader {
		text += " hasleader"
	}
	if q.limit != 0 {
		text += fmt.Sprintf(" within %v", q.limit)
	}
	return text
}

// equally returns a request that is the same for both clusters.
func equally(m proto.Message) func(*cluster) proto.Message {
	return func(*cluster) proto.Message { return m }
}

// ask sends a request whose response the test needs.
func ask[A any, PA interface {
	*A
	proto.Message
}](c *cluster, at string, m method, request proto.Message) (PA, error) {
	response, err := c.send(question{at: at, m: m, request: equally(request)})
	if err != nil {
		return nil, err
	}
	return response.(PA), nil
}

// send sends a question to one cluster.
func (c *cluster) send(q question) (proto.Message, error) {
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(q.limit, callLimit))
	defer cancel()
	if q.leader {
		ctx = metadata.AppendToOutgoingContext(ctx, "hasleader", "true")
	}
	request := q.request(c)
	body, err := proto.MarshalOptions{AllowPartial: true}.Marshal(request)
	if err != nil {
		return nil, err
	}
	conn := c.node(q.at).conn
	if !q.stream {
		body, err = call(ctx, conn, q.m.path, body)
	} else {
		stream, openErr := openStream(ctx, conn, q.m.path)
		if openErr != nil {
			return nil, openErr
		}
		if err = stream.SendMsg(body); err == nil {
			stream.CloseSend()
		}
		err = stream.RecvMsg(&body)
	}
	if err != nil {
		return nil, err
	}
	response := q.m.response()
	return response, proto.Unmarshal(body, response)
}

// say returns a response as text, without IDs and addresses, so that it can be compared with the
// other cluster.
func (c *cluster) say(response proto.Message, err error) string {
	if err != nil {
		return c.plain(errorText(err))
	}
	response = proto.Clone(response)
	var header interface{ GetHeader() *pb.ResponseHeader }
	header, _ = response.(interface{ GetHeader() *pb.ResponseHeader })
	if m, ok := response.(*pb.RangeStreamResponse); ok {
		header = m.GetRangeResponse()
	}
	if header != nil && header.GetHeader() != nil {
		header.GetHeader().ClusterId, header.GetHeader().RaftTerm = min(
			header.GetHeader().ClusterId,
			1,
		), min(
			header.GetHeader().RaftTerm,
			1,
		)
	}
	switch m := response.(type) {
	case interface{ GetMembers() []*pb.Member }:
		// Members are sorted by ID, so their order differs between the clusters.
		if !slices.IsSortedFunc(m.GetMembers(), func(a, b *pb.Member) int { return cmp.Compare(a.ID, b.ID) }) {
			return "members out of order: " + messageText(response)
		}
		slices.SortFunc(m.GetMembers(), func(a, b *pb.Member) int {
			return cmp.Or(
				cmp.Compare(a.Name, b.Name),
				cmp.Compare(c.plain(strings.Join(a.PeerURLs, ",")), c.plain(strings.Join(b.PeerURLs, ","))),
			)
		})
	case *pb.StatusResponse:
		m.RaftTerm, m.RaftIndex, m.RaftAppliedIndex = min(m.RaftTerm, 1), min(m.RaftIndex, 1), min(m.RaftAppliedIndex, 1)
		m.DbSize, m.DbSizeInUse = min(m.DbSize, 1), min(m.DbSizeInUse, 1)
		slices.Sort(m.Errors)
	case *pb.SnapshotResponse:
		m.RemainingBytes, m.Blob = 0, nil // row S4 of docs/reference/compat.md
	case *pb.LeaseTimeToLiveResponse:
		m.TTL = min(m.TTL, 1) // pair.same compares the TTL separately
		sortBytes(m.Keys)
	case *pb.LeaseLeasesResponse:
		sortLeases(m.Leases)
	case *pb.AlarmResponse:
		slices.SortFunc(m.Alarms, func(a, b *pb.AlarmMember) int {
			return strings.Compare(c.plain(a.String()), c.plain(b.String()))
		})
	case *pb.HashResponse:
		m.Hash = min(m.Hash, 1) // row H4
	}
	text := c.plain(messageText(response))
	if added, ok := response.(*pb.MemberAddResponse); ok {
		text = strings.ReplaceAll(text, fmt.Sprint(added.Member.ID), "<added>")
	}
	return text
}

// same sends a question to both clusters and compares the responses.
func (p *pair) same(t *testing.T, q question) (responses [2]proto.Message) {
	t.Helper()
	var said [2]string
	began := time.Now()
	p.each(func(i int, _ string) {
		p.sides[i].settle(q)
		response, err := p.sides[i].send(q)
		if d, ok := response.(*pb.DowngradeResponse); ok && q.changesVersion && d.Version == "3.6" {
			d.Version = "3.7"
		}
		responses[i], said[i] = response, p.sides[i].say(response, err)
		if q.limit != 0 && time.Since(began) > q.limit-100*time.Millisecond {
			said[i] = "the client's timeout" // either the client or the server notices it first, with different texts
		}
		if err != nil {
			responses[i] = nil
		}
	})
	if testing.Verbose() {
		t.Logf("%v %s: %s", time.Since(began).Round(time.Millisecond), q, short(said[0]))
	}
	theirs, _ := responses[0].(*pb.LeaseTimeToLiveResponse)
	ours, _ := responses[1].(*pb.LeaseTimeToLiveResponse)
	if d := theirs.GetTTL() - ours.GetTTL(); max(d, -d) >= 10 { // a busy machine may need some seconds
		t.Errorf("%s: TTL %d of etcd, %d of Keelson", q, theirs.GetTTL(), ours.GetTTL())
	}
	if q.removesItself && said[0] == "Unavailable: etcdserver: server stopped" && responses[1] != nil {
		return responses
	}
	if said[0] != said[1] {
		t.Errorf("%s\n   etcd:    %s\n   keelson: %s", q, said[0], said[1])
	}
	return responses
}

// settle is called before a membership change and waits until the leader has applied the previous change.
// Otherwise etcd would silently ignore the new change (row C6 of docs/reference/compat.md).
func (c *cluster) settle(q question) {
	switch q.m.path {
	case rpcMemberAdd.path, rpcMemberRemove.path, rpcMemberUpdate.path, rpcMemberPromote.path:
		if leader := c.leader(q.at); leader != "" && leader != "?" {
			for _, at := range []string{leader, q.at} { // both check the change
				ask[pb.MemberListResponse](
					c,
					at,
					rpcMemberList,
					&pb.MemberListRequest{Linearizable: true},
				) // the next question shows an error
			}
		}
	}
}

// allSame sends all questions at the same time.
func (p *pair) allSame(t *testing.T, questions []question) {
	t.Helper()
	var all sync.WaitGroup
	for _, q := range questions {
		all.Go(func() { p.same(t, q) })
	}
	all.Wait()
}

// learnAdded records the ID of a member that was added to both clusters.
func (p *pair) learnAdded(t *testing.T, name string, responses [2]proto.Message) {
	t.Helper()
	for i, response := range responses {
		added, ok := response.(*pb.MemberAddResponse)
		if !ok {
			t.Fatalf("%s: %s was not added", p.sides[i].kind, name)
		}
		p.sides[i].setID(name, added.Member.ID)
	}
}
