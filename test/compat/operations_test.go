package compat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// operation is one kind of step. It returns a *difference, or nil.
type operation struct {
	name   string
	weight int
	do     func(r *run, g *gen) error
}

// operations returns every kind of operation with its weight. The weights add up to about 1000.
func operations() []operation {
	return []operation{
		{"range", 140, opRange},
		{"range stream", 40, opRangeStream},
		{"put", 160, opPut},
		{"delete range", 60, opDelete},
		{"txn", 200, opTxn},
		{"expensive txn", 2, opExpensiveTxn},
		{"compact", 18, opCompact},
		{"hash", 40, opHashKV},
		{"grant", 35, opGrant},
		{"grant short", 4, opGrantShort},
		{"revoke", 20, opRevoke},
		{"keep alive", 15, opKeepAlive},
		{"time to live", 25, opTimeToLive},
		{"leases", 10, opLeases},
		{"watch", 80, opWatchCreate},
		{"cancel watch", 25, opWatchCancel},
		{"progress", 25, opWatchProgress},
		{"malformed watch", 4, opWatchMalformed},
		{"members", 5, opMemberList},
		{"status", 5, opStatus},
		{"alarm", 6, opAlarm},
		{"mutated", 40, opMutated},
		{"garbage", 15, opGarbage},
		{"metadata", 5, opMetadata},
		{"unknown method", 2, opUnknownMethod},
		{"oversize", 3, opOversize},
		{"big events", 2, opBigEvents},
		{"lock", 5, opLock},
		{"election", 4, opElection},
		{"cluster", 10, opCluster},
		{"bad text", 2, opBadText},
		{"auth", 5, opAuth},
		{"restart", 3, opRestart},
		{"expiry", 1, opExpiry},
	}
}

// perform does one step.
func (r *run) perform(s step) error {
	g := &gen{Rand: s.random(), r: r}
	kinds := operations()
	total := 0
	for _, kind := range kinds {
		total += kind.weight
	}
	n := g.IntN(total)
	for _, kind := range kinds {
		n -= kind.weight
		if n < 0 {
			return kind.do(r, g)
		}
	}
	return nil
}

func opRange(r *run, g *gen) error {
	_, err := r.must(rpcRange, g.rangeRequest())
	return err
}

func opPut(r *run, g *gen) error {
	_, err := r.must(rpcPut, g.putRequest())
	return err
}

func opDelete(r *run, g *gen) error {
	_, err := r.must(rpcDelete, g.deleteRequest())
	return err
}

func opTxn(r *run, g *gen) error {
	_, err := r.must(rpcTxn, g.txnRequest(2))
	return err
}

// opExpensiveTxn creates more keys than fit in one index leaf, and more bytes than the server reads while it
// applies a request. A transaction then compares, reads and changes those keys many times.
func opExpensiveTxn(r *run, g *gen) error {
	const keys = 300
	key := func(i int) []byte { return fmt.Appendf(nil, "b/%03d", i) }
	put := func(q *pb.PutRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: q}}
	}
	txns := []*pb.TxnRequest{{}, {}, {}}
	for i := range keys {
		txns[i%3].Success = append(
			txns[i%3].Success,
			put(&pb.PutRequest{Key: key(i), Value: bytes.Repeat(key(g.IntN(9)), 60)}),
		)
	}
	c := g.compare()
	c.Key, c.RangeEnd = key(g.IntN(keys)), key(keys)
	q := &pb.TxnRequest{Compare: []*pb.Compare{c}}
	for i, writes := 0, g.IntN(4) > 0; i < 12; i++ {
		read := g.rangeRequest()
		read.Key, read.RangeEnd, read.Revision = key(g.IntN(keys/2)), key(keys), 0
		read.SortOrder, read.SortTarget = pb.RangeRequest_SortOrder(g.IntN(3)), pb.RangeRequest_KEY
		q.Success = append(q.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: read}})
		if writes {
			q.Success = append(q.Success, put(&pb.PutRequest{Key: key(20 * i), IgnoreValue: g.chance(2), PrevKv: true}),
				&pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{
					Key: key(20*i + 1), RangeEnd: key(20*i + g.IntN(20)), PrevKv: true}}})
		}
	}
	q.Failure = q.Success[3:]
	for _, txn := range append(txns, q) {
		if _, err := r.must(rpcTxn, txn); err != nil {
			return err
		}
	}
	_, err := r.must(rpcDelete, &pb.DeleteRangeRequest{Key: key(0), RangeEnd: key(keys), PrevKv: true})
	return err
}

// opRangeStream compares the merged chunks. It checks that only the last chunk has a header, a
// count and "more".
func opRangeStream(r *run, g *gen) error {
	request := g.rangeRequest()
	if g.IntN(4) > 0 {
		request.SortOrder, request.SortTarget = 0, 0
		request.MinModRevision, request.MaxModRevision, request.MinCreateRevision, request.MaxCreateRevision = 0, 0, 0, 0
	}
	if request.SortOrder == 0 && request.SortTarget != 0 {
		// A stream with a sort target but no sort order is a known difference; see docs/reference/compat.md.
		request.SortTarget = 0
	}
	body, _ := proto.Marshal(request)
	var out [2]response
	r.each(func(i int, s *side) { out[i] = streamRange(s, body) })
	r.requests++
	r.note(rpcRangeStream, messageText(request), out)
	return r.equal(rpcRangeStream.path, out)
}

func streamRange(s *side, request []byte) response {
	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	stream, err := openStream(ctx, s.conn, rpcRangeStream.path)
	if err != nil {
		return response{err: err}
	}
	if err := stream.SendMsg(request); err != nil && !errors.Is(err, io.EOF) {
		return response{err: err}
	}
	stream.CloseSend()
	merged := &pb.RangeResponse{}
	for {
		var body []byte
		err := stream.RecvMsg(&body)
		if errors.Is(err, io.EOF) {
			if merged.Header == nil {
				return response{err: errors.New("stream ended without a header")}
			}
			normaliseHeader(merged.Header)
			return response{message: merged}
		}
		if err != nil {
			return response{err: err}
		}
		var chunk pb.RangeStreamResponse
		if err := proto.Unmarshal(body, &chunk); err != nil {
			return response{err: err}
		}
		if merged.Header != nil {
			return response{err: errors.New("a chunk after the one with the header")}
		}
		if chunk.RangeResponse != nil {
			proto.Merge(merged, chunk.RangeResponse)
		}
	}
}

// opCompact first waits for all watchers and compactions. Otherwise it would be random whether a
// watcher reads the history before the compaction, and whether the last compaction has finished.
func opCompact(r *run, g *gen) error {
	request := &pb.CompactionRequest{Physical: g.IntN(3) > 0}
	switch g.IntN(8) {
	case 0:
		request.Revision = g.revision()
	case 1:
		request.Revision = pick(g, 0, -1, math.MinInt64, math.MaxInt64, r.current+1, r.compacted, r.compacted-1)
	default:
		request.Revision = max(r.compacted, r.current-int64(g.IntN(30)))
	}
	return r.compact(request)
}

func (r *run) compact(request *pb.CompactionRequest) error {
	if err := r.settle(); err != nil {
		return err
	}
	if err := r.finishCompaction(); err != nil {
		return err
	}
	a, err := r.must(rpcCompact, request)
	if a.err == nil {
		r.compacted = max(r.compacted, request.Revision)
		r.compactedZero = r.compactedZero || request.Revision == 0
		r.compacting = !request.Physical
	}
	return err
}

// finishCompaction waits for a background compaction to finish. It does so by requesting a physical compaction
// of an already compacted revision, which the servers reject only after the running compaction has finished.
func (r *run) finishCompaction() error {
	if !r.compacting {
		return nil
	}
	r.compacting = false
	_, err := r.must(rpcCompact, &pb.CompactionRequest{Revision: r.compacted, Physical: true})
	return err
}

func opHashKV(r *run, g *gen) error {
	if err := r.finishCompaction(); err != nil {
		return err
	}
	return r.hash(g.revision())
}

// hash compares HashKV. After a compaction at 0, etcd responds to revision 0 with the hash of an empty
// key space (docs/reference/compat.md, row H2), so hash requests the current revision instead.
func (r *run) hash(revision int64) error {
	if revision == 0 && r.compactedZero {
		revision = r.current
	}
	if 0 < revision && revision <= r.forgotten {
		// Only Keelson keeps the hashes of compactions after a restart; see row H3 in docs/reference/compat.md.
		return nil
	}
	_, err := r.must(rpcHashKV, &pb.HashKVRequest{Revision: revision})
	return err
}

func opMemberList(r *run, g *gen) error {
	_, err := r.must(rpcMemberList, &pb.MemberListRequest{Linearizable: g.chance(2)})
	return err
}

func opStatus(r *run, g *gen) error {
	_, err := r.must(rpcStatus, &pb.StatusRequest{})
	return err
}

// opAlarm raises and disarms alarms of members that do not exist, and tries a
// few requests while they are raised.
func opAlarm(r *run, g *gen) error {
	kind := pick(g, pb.AlarmType_NONE, pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT)
	member := pick[uint64](g, 1, 7)
	set := func(action pb.AlarmRequest_AlarmAction) error {
		_, err := r.must(rpcAlarm, &pb.AlarmRequest{Action: action, MemberID: member, Alarm: kind})
		return err
	}
	steps := []func(*run, *gen) error{
		func(*run, *gen) error { return set(pb.AlarmRequest_ACTIVATE) },
		opPut, opTxn, opDelete, opGrant, opRevoke, opRange, opStatus,
		func(*run, *gen) error { return set(pb.AlarmRequest_GET) },
		func(*run, *gen) error { return set(pb.AlarmRequest_DEACTIVATE) },
		func(*run, *gen) error { return set(pb.AlarmRequest_DEACTIVATE) },
	}
	var first error
	for i, do := range steps {
		if first != nil && i < len(steps)-2 {
			continue // the alarm must be disarmed in any case
		}
		if err := do(r, g); err != nil && first == nil {
			first = err
		}
	}
	return first
}
