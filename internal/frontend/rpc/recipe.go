package rpc

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
)

// recipe implements Lock and Election with transactions, ranges and watches, as the concurrency package of
// etcd's client does. Those requests run as the caller's user and pass the same checks as any other
// request.
//
// Each contender creates a key: name + "/" + its lease. The contender with the oldest key has the
// lock or is the leader. The others wait until all older keys are deleted.
type recipe struct {
	kv    *kvService
	lease *leaseService
	watch Watch
	info  Info
}

// recipeLeaseTTL is the TTL, in seconds, of the lease that is granted to a caller that supplies no lease. Only
// the caller can renew that lease.
const recipeLeaseTTL = 60

// recipeError returns the error that the client gets. Rejections have the code Unknown, as in etcd, where
// they pass through an internal client. Errors from the caller's context keep their code.
func recipeError(err error) error {
	st := toStatus(err)
	if st.Code() == codes.Canceled || st.Code() == codes.DeadlineExceeded {
		return st.Err()
	}
	return status.Error(codes.Unknown, st.Message())
}

// leaseOf returns the caller's lease, or grants a new lease if id is 0.
func (s *recipe) leaseOf(ctx context.Context, id base.LeaseID) (base.LeaseID, error) {
	if id != 0 {
		return id, nil
	}
	var resp pb.LeaseGrantResponse
	err := perform(ctx, s.lease.grant, &pb.LeaseGrantRequest{TTL: recipeLeaseTTL}, &resp)
	return base.LeaseID(resp.ID), err
}

// nameCopies is about how many copies of the name of a lock or an election a waiting call holds: in its key, in the
// bounds of its prefix, and in the key that it watches.
const nameCopies = 6

// chargeWait charges the copies that a call holds while it waits or observes, which may take indefinitely. The
// transport has charged the request itself, and stops accepting requests from a client that is under pressure.
func chargeWait(ctx context.Context, name, value []byte) (release func()) {
	account, bytes := memory.FromContext(ctx), nameCopies*len(name)+len(value)
	account.Add(memory.Requests, bytes)
	return func() { account.Add(memory.Requests, -bytes) }
}

// contenderPrefix is the prefix of the keys of all contenders.
func contenderPrefix(name []byte) []byte { return fmt.Appendf(nil, "%s/", name) }

// contenderKey returns the key of the contender that holds the given lease.
func contenderKey(name []byte, lease base.LeaseID) []byte {
	return fmt.Appendf(contenderPrefix(name), "%x", int64(lease))
}

// oldest requests the oldest key with a prefix.
func oldest(prefix []byte) *pb.RangeRequest {
	return &pb.RangeRequest{Key: prefix, RangeEnd: base.PrefixRange(prefix).End, Limit: 1,
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND}
}

// awaitTurn waits until no key under the prefix has a create revision <= last.
// It watches the newest such key and then checks again. Serializable reads are enough, because this member has
// applied the transaction that created the caller's key, and the other keys are older. The free result is the
// revision at which no such key remained.
func (s *recipe) awaitTurn(ctx context.Context, prefix []byte, last int64) (waited bool, free int64, err error) {
	for ; ; waited = true {
		resp, err := s.read(ctx, &pb.RangeRequest{Key: prefix, RangeEnd: base.PrefixRange(prefix).End, Limit: 1,
			SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND, MaxCreateRevision: last, Serializable: true})
		if err != nil || len(resp.Kvs) == 0 {
			return waited, resp.GetHeader().GetRevision(), err
		}
		grpcserver.Park(ctx)
		if err := s.awaitDelete(ctx, resp.Kvs[0].Key, resp.Header.Revision); err != nil {
			return waited, 0, err
		}
	}
}

// awaitDelete waits until the key is deleted at or after the given revision.
func (s *recipe) awaitDelete(ctx context.Context, key []byte, from int64) error {
	return s.follow(ctx, watch.CreateRequest{KeyRange: base.KeyRange{Key: key}, StartRev: from},
		func(_ wire.ResponseHeader, isDelete bool, _ []byte) (bool, error) { return isDelete, nil })
}

// follow calls the visit function with each event of one watcher, until that function returns true or an error.
// Its kv argument is an encoded KeyValue that is shared with other watchers.
func (s *recipe) follow(
	ctx context.Context,
	req watch.CreateRequest,
	visit func(h wire.ResponseHeader, isDelete bool, kv []byte) (enough bool, err error),
) error {
	stream := s.watch.NewStream(ctx)
	defer stream.Close()
	createWatcher(ctx, s.watch, stream, req)
	for {
		resp, err := stream.Next(ctx)
		if err != nil {
			return watchEndError(ctx, err)
		}
		if err := watcherGone(resp); err != nil {
			return err
		}
		header := s.info.Header()
		header.Revision = resp.HeaderRevision
		for _, encoded := range resp.Events {
			isDelete, kv, err := wire.EventOf(encoded)
			if err != nil {
				return fmt.Errorf("watch event: %w", err)
			}
			if enough, err := visit(header, isDelete, kv); err != nil || enough {
				return err
			}
		}
	}
}

// createWatcher creates a watcher if the client has the permission. A negative start revision is
// rejected before permissions are checked.
func createWatcher(ctx context.Context, w Watch, stream WatchStream, r watch.CreateRequest) {
	if r.StartRev >= 0 {
		if reason := w.Rejection(ctx, r.KeyRange); reason != "" {
			stream.Reject(reason)
			return
		}
	}
	stream.Create(r)
}

// watcherGone returns the error if resp cancels the watcher, otherwise nil.
func watcherGone(resp watch.Response) error {
	switch {
	case !resp.Canceled:
		return nil
	case resp.CompactRevision != 0:
		return errs.ErrCompacted
	case resp.CancelReason != "":
		return errs.New(errs.Unknown, resp.CancelReason)
	}
	return errs.ErrFutureRev
}

// read runs a range request.
func (s *recipe) read(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	ctx, reserved := caller.WithReservation(ctx, memory.Responses)
	defer reserved.Close()
	resp := new(pb.RangeResponse)
	return resp, perform(ctx, s.kv.rangeKeys, r, resp)
}

// transact runs a transaction.
func (s *recipe) transact(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	ctx, reserved := caller.WithReservation(ctx, memory.Responses)
	defer reserved.Close()
	resp := new(pb.TxnResponse)
	return resp, perform(ctx, s.kv.txn, r, resp)
}

// remove deletes one key.
func (s *recipe) remove(ctx context.Context, key []byte) (*pb.DeleteRangeResponse, error) {
	resp := new(pb.DeleteRangeResponse)
	return resp, perform(ctx, s.kv.deleteRange, &pb.DeleteRangeRequest{Key: key}, resp)
}

// responseCopies is how many copies of a response may exist at once: as it was read, decoded, and in the response
// to the recipe's own client.
const responseCopies = 3

// perform serves a locally built request as if the client of ctx had sent it, and decodes the response into resp.
// It charges a large response to the reservation in ctx; see caller.Hold.
func perform[R any, P interface {
	*R
	wireRequest
}](ctx context.Context, serve func(*caller.Call, P) (caller.Response, error), req, resp proto.Message) error {
	raw, err := proto.Marshal(req)
	if err != nil {
		return err
	}
	r := P(new(R))
	if err := r.UnmarshalWire(raw); err != nil {
		return err
	}
	c := caller.Blocking(ctx)
	c.Counted = true // a contender must not lose its place in line to a limit on reads
	encoded, err := serve(c, r)
	if err != nil {
		return err
	}
	if err := caller.Hold(ctx, responseCopies*encoded.Size()); err != nil {
		encoded.Release()
		return err
	}
	frame, err := caller.Whole(encoded, nil)
	if err != nil {
		return err
	}
	defer frame.Free()
	return proto.Unmarshal(frame.Bytes(), resp)
}

func headerOf(h *pb.ResponseHeader) wire.ResponseHeader {
	return wire.ResponseHeader{
		ClusterID: h.GetClusterId(),
		MemberID:  h.GetMemberId(),
		Revision:  h.GetRevision(),
		RaftTerm:  h.GetRaftTerm(),
	}
}

// Operations and conditions of the transactions above.

func createdAt(key []byte, revision int64) *pb.Compare {
	return &pb.Compare{Key: key, Target: pb.Compare_CREATE, Result: pb.Compare_EQUAL,
		TargetUnion: &pb.Compare_CreateRevision{CreateRevision: revision}}
}

func putOp(key, value []byte, lease base.LeaseID) *pb.RequestOp {
	return &pb.RequestOp{
		Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value, Lease: int64(lease)}},
	}
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func deleteOp(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
}

// errShortResponse means that a transaction's response has fewer parts than the transaction had operations.
var errShortResponse = errors.New("transaction returned too few responses")
