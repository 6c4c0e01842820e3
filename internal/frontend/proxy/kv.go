package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// kvService implements etcdserverpb.KV on top of a client, which may add a namespace or enforce the
// ordering of revisions.
type kvService struct {
	pb.UnsafeKVServer
	kv      clientv3.KV
	direct  pb.KVClient // bypasses the client
	cache   *cache
	metrics *metrics
	// These check whether the cluster would serve a cached request, without and with "require leader".
	anonymous, anonymousWithLeader *anonymous
}

// Range caches responses and serves serializable requests from the cache if possible. The cache knows
// nothing about permissions, so authenticated requests bypass it, and anonymous requests use it only
// while the cluster accepts them.
func (s *kvService) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	id := identify(ctx)
	isUser := id.isUser()
	if r.Serializable && !isUser {
		check := s.anonymous
		if id.needsLeader {
			check = s.anonymousWithLeader
		}
		// The response stays in memory until the client has read it, even if the cache drops it. Without memory for
		// that, the request waits like any other.
		cached := s.cache.get(r)
		if cached != nil && callOf(ctx).tryGrow(responseBytes(cached)) && check.allowed(ctx) == nil {
			s.metrics.CacheHits.Inc()
			return cached, nil
		}
		s.metrics.CacheMisses.Inc()
	}
	if len(r.Key) == 0 { // the client library would change the request
		return nil, rpctypes.ErrGRPCEmptyKey
	}
	if isUser {
		resp, err := s.kv.Do(forCluster(ctx), rangeOp(r))
		return (*pb.RangeResponse)(resp.Get()), toStatus(err)
	}
	e := s.cache.begin(r)
	resp, err := s.kv.Do(forCluster(ctx), rangeOp(r))
	if err != nil {
		s.cache.end(e, nil)
		return nil, toStatus(err)
	}
	s.cache.end(e, (*pb.RangeResponse)(resp.Get()))
	return (*pb.RangeResponse)(resp.Get()), nil
}

// RangeStream is not implemented.
func (s *kvService) RangeStream(*pb.RangeRequest, pb.KV_RangeStreamServer) error {
	return status.Error(codes.Unimplemented, "RangeStream is not supported by the gRPC proxy")
}

// Put invalidates the cached key twice: before the write, for readers that wait for the write's result, and
// after the write, for concurrent readers.
func (s *kvService) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	if len(r.Key) == 0 {
		return nil, rpctypes.ErrGRPCEmptyKey
	}
	s.cache.invalidate(r.Key, nil)
	defer s.cache.invalidate(r.Key, nil)
	resp, err := s.kv.Do(forCluster(ctx), putOp(r))
	return (*pb.PutResponse)(resp.Put()), toStatus(err)
}

// DeleteRange invalidates the cache before and after the write, as Put does.
func (s *kvService) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	if len(r.Key) == 0 {
		return nil, rpctypes.ErrGRPCEmptyKey
	}
	s.cache.invalidate(r.Key, r.RangeEnd)
	defer s.cache.invalidate(r.Key, r.RangeEnd)
	resp, err := s.kv.Do(forCluster(ctx), deleteOp(r))
	return (*pb.DeleteRangeResponse)(resp.Del()), toStatus(err)
}

// Txn invalidates the compared keys, because the client's cached values may be wrong, and the keys
// that the transaction may have written.
func (s *kvService) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	if callOf(ctx).opaque {
		defer s.cache.invalidate(nil, []byte{0}) // it may have written any key
		return s.direct.Txn(forCluster(ctx), r)
	}
	op, err := txnOp(r)
	if err != nil {
		return nil, err
	}
	resp, err := s.kv.Do(forCluster(ctx), op)
	for _, c := range r.Compare {
		s.cache.invalidate(c.Key, c.RangeEnd)
	}
	s.forgetWritten(r.Success)
	s.forgetWritten(r.Failure)
	if err != nil {
		return nil, toStatus(err)
	}
	return (*pb.TxnResponse)(resp.Txn()), nil
}

func (s *kvService) forgetWritten(ops []*pb.RequestOp) {
	for _, o := range ops {
		switch q := o.Request.(type) {
		case *pb.RequestOp_RequestPut:
			s.cache.invalidate(q.RequestPut.GetKey(), nil)
		case *pb.RequestOp_RequestDeleteRange:
			s.cache.invalidate(q.RequestDeleteRange.GetKey(), q.RequestDeleteRange.GetRangeEnd())
		case *pb.RequestOp_RequestTxn:
			s.forgetWritten(q.RequestTxn.GetSuccess())
			s.forgetWritten(q.RequestTxn.GetFailure())
		}
	}
}

// Compact also stops the cache from serving compacted revisions.
func (s *kvService) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	var opts []clientv3.CompactOption
	if r.Physical {
		opts = append(opts, clientv3.WithCompactPhysical())
	}
	resp, err := s.kv.Compact(forCluster(ctx), r.Revision, opts...)
	if err != nil {
		return nil, toStatus(err)
	}
	s.cache.compact(r.Revision)
	return (*pb.CompactionResponse)(resp), nil
}
