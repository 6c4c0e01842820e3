package etcdctl

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Most of clientv3's lease responses are not protobuf messages, so -w protobuf shows only their header. For a
// revocation it shows nothing.

type leaseGrantResult struct{ resp *clientv3.LeaseGrantResponse }

func (a leaseGrantResult) value() any { return a.resp }

func (a leaseGrantResult) simple(w *simpleWriter) {
	w.printf("lease %016x granted with TTL(%ds)\n", int64(a.resp.ID), a.resp.TTL)
}

func (a leaseGrantResult) fields(w *fieldsWriter) {
	w.header(a.resp.ResponseHeader)
	w.lease("ID", int64(a.resp.ID))
	w.field("TTL", a.resp.TTL)
}

type leaseRevokeResult struct {
	id   clientv3.LeaseID
	resp *clientv3.LeaseRevokeResponse
}

func (a leaseRevokeResult) value() any { return a.resp }

func (a leaseRevokeResult) message() (proto.Message, error) {
	h := a.resp.Header
	return nil, fmt.Errorf(
		"marshal unsupported for type %T (header:{cluster_id:%d member_id:%d revision:%d raft_term:%d})",
		a.resp,
		h.GetClusterId(),
		h.GetMemberId(),
		h.GetRevision(),
		h.GetRaftTerm(),
	)
}

func (a leaseRevokeResult) simple(w *simpleWriter) {
	w.printf("lease %016x revoked\n", int64(a.id))
}

func (a leaseRevokeResult) fields(w *fieldsWriter) { w.header(a.resp.Header) }

type leaseTimeToLiveResult struct {
	resp *clientv3.LeaseTimeToLiveResponse
	keys bool // whether the attached keys were requested
}

func (a leaseTimeToLiveResult) value() any { return a.resp }

func (a leaseTimeToLiveResult) simple(w *simpleWriter) {
	r := a.resp
	if r.GrantedTTL == 0 && r.TTL == -1 {
		w.printf("lease %016x already expired\n", int64(r.ID))
		return
	}
	w.printf("lease %016x granted with TTL(%ds), remaining(%ds)", int64(r.ID), r.GrantedTTL, r.TTL)
	if a.keys {
		names := make([]string, len(r.Keys))
		for i, key := range r.Keys {
			names[i] = string(key)
		}
		w.printf(", attached keys(%v)", names)
	}
	w.printf("\n")
}

func (a leaseTimeToLiveResult) fields(w *fieldsWriter) {
	w.header(a.resp.ResponseHeader)
	w.lease("ID", int64(a.resp.ID))
	w.field("TTL", a.resp.TTL)
	w.field("GrantedTTL", a.resp.GrantedTTL)
	for _, key := range a.resp.Keys {
		w.quoted("Key", string(key))
	}
}

type leaseListResult struct{ resp *clientv3.LeaseLeasesResponse }

func (a leaseListResult) value() any { return a.resp }

func (a leaseListResult) simple(w *simpleWriter) {
	w.printf("found %d leases\n", len(a.resp.Leases))
	for _, lease := range a.resp.Leases {
		w.printf("%016x\n", int64(lease.ID))
	}
}

func (a leaseListResult) fields(w *fieldsWriter) {
	w.header(a.resp.ResponseHeader)
	for _, lease := range a.resp.Leases {
		w.lease("ID", int64(lease.ID))
	}
}

type leaseKeepAliveResult struct {
	resp *clientv3.LeaseKeepAliveResponse
}

func (a leaseKeepAliveResult) value() any { return a.resp }

func (a leaseKeepAliveResult) simple(w *simpleWriter) {
	w.printf("lease %016x keepalived with TTL(%d)\n", int64(a.resp.ID), a.resp.TTL)
}

func (a leaseKeepAliveResult) fields(w *fieldsWriter) {
	w.header(a.resp.ResponseHeader)
	w.lease("ID", int64(a.resp.ID))
	w.field("TTL", a.resp.TTL)
}
