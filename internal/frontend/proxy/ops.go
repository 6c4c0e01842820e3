package proxy

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// This file converts requests to clientv3 operations.

func rangeOp(r *pb.RangeRequest) clientv3.Op {
	opts := []clientv3.OpOption{
		clientv3.WithRange(string(r.RangeEnd)), clientv3.WithRev(r.Revision), clientv3.WithLimit(r.Limit),
		clientv3.WithSort(clientv3.SortTarget(r.SortTarget), clientv3.SortOrder(r.SortOrder)),
		clientv3.WithMaxCreateRev(r.MaxCreateRevision), clientv3.WithMinCreateRev(r.MinCreateRevision),
		clientv3.WithMaxModRev(r.MaxModRevision), clientv3.WithMinModRev(r.MinModRevision),
	}
	if r.CountOnly {
		opts = append(opts, clientv3.WithCountOnly())
	}
	if r.KeysOnly {
		opts = append(opts, clientv3.WithKeysOnly())
	}
	if r.Serializable {
		opts = append(opts, clientv3.WithSerializable())
	}
	return clientv3.OpGet(string(r.Key), opts...)
}

func putOp(r *pb.PutRequest) clientv3.Op {
	opts := []clientv3.OpOption{clientv3.WithLease(clientv3.LeaseID(r.Lease))}
	if r.IgnoreValue {
		opts = append(opts, clientv3.WithIgnoreValue())
	}
	if r.IgnoreLease {
		opts = append(opts, clientv3.WithIgnoreLease())
	}
	if r.PrevKv {
		opts = append(opts, clientv3.WithPrevKV())
	}
	return clientv3.OpPut(string(r.Key), string(r.Value), opts...)
}

func deleteOp(r *pb.DeleteRangeRequest) clientv3.Op {
	opts := []clientv3.OpOption{clientv3.WithRange(string(r.RangeEnd))}
	if r.PrevKv {
		opts = append(opts, clientv3.WithPrevKV())
	}
	return clientv3.OpDelete(string(r.Key), opts...)
}

// txnOp returns an error for requests that a member would reject and that clientv3 cannot express.
func txnOp(r *pb.TxnRequest) (clientv3.Op, error) {
	compares := make([]clientv3.Cmp, len(r.Compare))
	for i, c := range r.Compare {
		if len(c.GetKey()) == 0 {
			return clientv3.Op{}, rpctypes.ErrGRPCEmptyKey
		}
		compares[i] = clientv3.FromCompare(c)
	}
	var branches [2][]clientv3.Op
	for b, ops := range [][]*pb.RequestOp{r.Success, r.Failure} {
		for _, o := range ops {
			op, err := branchOp(o)
			if err != nil {
				return clientv3.Op{}, err
			}
			branches[b] = append(branches[b], op)
		}
	}
	return clientv3.OpTxn(compares, branches[0], branches[1]), nil
}

func branchOp(o *pb.RequestOp) (clientv3.Op, error) {
	var op clientv3.Op
	var key []byte
	switch q := o.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		op, key = rangeOp(q.RequestRange), q.RequestRange.GetKey()
	case *pb.RequestOp_RequestPut:
		op, key = putOp(q.RequestPut), q.RequestPut.GetKey()
	case *pb.RequestOp_RequestDeleteRange:
		op, key = deleteOp(q.RequestDeleteRange), q.RequestDeleteRange.GetKey()
	case *pb.RequestOp_RequestTxn:
		return txnOp(q.RequestTxn)
	default:
		return op, rpctypes.ErrGRPCKeyNotFound // the error that a member returns for an empty operation
	}
	if len(key) == 0 {
		return op, rpctypes.ErrGRPCEmptyKey
	}
	return op, nil
}
