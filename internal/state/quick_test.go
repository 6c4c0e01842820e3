package state

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func TestIsQuick(t *testing.T) {
	key, end := []byte("a"), []byte("b")
	write := &pb.PutRequest{Key: key, Value: make([]byte, 16<<10)}
	one, many := &pb.DeleteRangeRequest{Key: key}, &pb.DeleteRangeRequest{Key: key, RangeEnd: end}
	var (
		put        = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: write}}
		get        = &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
		deleteOne  = &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: one}}
		deleteMany = &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: many}}
		nested     = &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{}}}
	)
	txn := func(comparedEnd []byte, success, failure *pb.RequestOp) *pb.InternalRaftRequest {
		return &pb.InternalRaftRequest{Txn: &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: key, RangeEnd: comparedEnd, Target: pb.Compare_MOD}},
			Success: []*pb.RequestOp{success},
			Failure: []*pb.RequestOp{failure},
		}}
	}
	for name, tc := range map[string]struct {
		request *pb.InternalRaftRequest
		want    bool
	}{
		"put":                           {&pb.InternalRaftRequest{Put: write}, true},
		"lease grant":                   {&pb.InternalRaftRequest{LeaseGrant: &pb.LeaseGrantRequest{ID: 1}}, true},
		"lease revocation":              {&pb.InternalRaftRequest{LeaseRevoke: &pb.LeaseRevokeRequest{ID: 1}}, false},
		"delete of a key":               {&pb.InternalRaftRequest{DeleteRange: one}, true},
		"delete of a range":             {&pb.InternalRaftRequest{DeleteRange: many}, false},
		"Kubernetes update":             {txn(nil, put, get), true},
		"Kubernetes delete":             {txn(nil, deleteOne, get), true},
		"range delete in a transaction": {txn(nil, put, deleteMany), false},
		"comparison of a range":         {txn(end, put, get), false},
		"nested transaction":            {txn(nil, nested, get), false},
	} {
		tc.request.Header = &pb.RequestHeader{ID: 7}
		data, err := proto.Marshal(tc.request)
		if err != nil {
			t.Fatal(err)
		}
		if got := IsQuick(data); got != tc.want {
			t.Errorf("IsQuick(%s) = %v, want %v", name, got, tc.want)
		}
	}
	if IsQuick(nil) {
		t.Error("IsQuick(empty entry) = true, want false")
	}
}
