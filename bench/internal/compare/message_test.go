package compare

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// TestRequests checks that the protobuf library decodes the requests that are encoded by hand.
func TestRequests(t *testing.T) {
	key, long := []byte("k"), bytes.Repeat([]byte("v"), 300)
	putOp := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: long}}}
	getOp := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
	compare := &pb.Compare{
		Result:      pb.Compare_EQUAL,
		Target:      pb.Compare_VERSION,
		Key:         key,
		TargetUnion: &pb.Compare_Version{Version: 300},
	}
	r := prefix("/a/")
	r.limit, r.rev, r.serializable, r.countOnly = 500, 1<<40, true, true
	for name, c := range map[string]struct {
		got  []byte
		want proto.Message
		into proto.Message
	}{
		"put": {appendPut(nil, key, long, 7), &pb.PutRequest{Key: key, Value: long, Lease: 7}, &pb.PutRequest{}},
		"range": {
			appendRange(nil, r),
			&pb.RangeRequest{
				Key:          []byte("/a/"),
				RangeEnd:     []byte("/a0"),
				Limit:        500,
				Revision:     1 << 40,
				Serializable: true,
				CountOnly:    true,
			},
			&pb.RangeRequest{},
		},
		"fill": {
			appendPutOp(appendPutOp(nil, key, long), key, long),
			&pb.TxnRequest{Success: []*pb.RequestOp{putOp, putOp}},
			&pb.TxnRequest{},
		},
		"swap": {
			appendSwap(nil, key, long, 300),
			&pb.TxnRequest{Compare: []*pb.Compare{compare}, Success: []*pb.RequestOp{putOp}, Failure: []*pb.RequestOp{getOp}},
			&pb.TxnRequest{},
		},
		"watch": {appendWatch(nil, "/a/", "/a0"), &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("/a/"), RangeEnd: []byte("/a0")}}}, &pb.WatchRequest{}},
	} {
		if err := proto.Unmarshal(c.got, c.into); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if !proto.Equal(c.into, c.want) {
			t.Errorf("%s: %v, want %v", name, c.into, c.want)
		}
	}
	// A version of 0 is not encoded. The server then compares with 0.
	var txn pb.TxnRequest
	if err := proto.Unmarshal(
		appendSwap(nil, key, long, 0),
		&txn,
	); err != nil || txn.Compare[0].GetVersion() != 0 ||
		!bytes.Equal(txn.Compare[0].Key, key) {
		t.Errorf("swap of a key that is not there: %v %v", &txn, err)
	}
}

func TestChecks(t *testing.T) {
	encode := func(m proto.Message) []byte {
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	header := &pb.ResponseHeader{Revision: 9, RaftTerm: 2}
	if err := checkHeader(0, 0, encode(&pb.PutResponse{Header: header})); err != nil {
		t.Error(err)
	}
	if checkHeader(0, 0, encode(&pb.PutResponse{})) == nil || checkHeader(0, 0, []byte{0xff}) == nil {
		t.Error("a response without a header passed")
	}
	two := encode(
		&pb.RangeResponse{Header: header, Count: 9, Kvs: []*mvccpb.KeyValue{{Key: []byte("a")}, {Key: []byte("b")}}},
	)
	if err := checkCount(2)(0, 0, two); err != nil {
		t.Error(err)
	}
	if checkCount(1)(0, 0, two) == nil {
		t.Error("two keys passed for one")
	}
	if err := checkSwapped(0, 0, encode(&pb.TxnResponse{Header: header, Succeeded: true})); err != nil {
		t.Error(err)
	}
	if checkSwapped(0, 0, encode(&pb.TxnResponse{Header: header})) == nil {
		t.Error("a transaction that did not succeed passed")
	}
}

func TestAppendKey(t *testing.T) {
	if got := string(appendKey(nil, "/a/", 1203)); got != "/a/0000001203" {
		t.Errorf("appendKey(nil, \"/a/\", 1203) = %q, want /a/0000001203", got)
	}
}

func FuzzFields(f *testing.F) {
	f.Add([]byte{0x0a, 2, 8, 1, 0x10, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		_ = checkHeader(0, 0, b)
		_ = checkCount(1)(0, 0, b)
	})
}
