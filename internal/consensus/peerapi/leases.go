package peerapi

import (
	"context"
	"errors"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
)

// leaseCall handles an encoded request. It returns errBadRequest if the request cannot be decoded.
type leaseCall func(ctx context.Context, body []byte) (resp []byte, err error)

var errBadRequest = errors.New("error unmarshalling request")

// lease returns the handler for one of the two lease paths. It rejects methods other than POST.
func (h *handler) lease(call leaseCall) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		body, ok := readBody(w, r)
		if !ok {
			return
		}
		resp, err := call(r.Context(), body)
		if err != nil {
			rejectLease(w, r.URL.Path, err)
			return
		}
		send(w, "application/protobuf", resp)
	}
}

func rejectLease(w http.ResponseWriter, path string, err error) {
	switch {
	case errors.Is(err, errBadRequest):
		http.Error(w, errBadRequest.Error(), http.StatusBadRequest)
	case errors.Is(err, errs.ErrLeaseNotFound):
		http.Error(w, textLeaseNotFound, http.StatusNotFound)
	case errors.Is(err, errs.ErrTimeoutWaitAppliedIndex):
		http.Error(w, textApplyLags, http.StatusRequestTimeout)
	case path == pathLeases:
		http.Error(w, err.Error(), http.StatusBadRequest)
	default:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (h *handler) renew(ctx context.Context, body []byte) ([]byte, error) {
	var req pb.LeaseKeepAliveRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return nil, errBadRequest
	}
	ttl, err := h.local.RenewLeaseHere(ctx, base.LeaseID(req.ID))
	if err != nil {
		return nil, err
	}
	return proto.Marshal(&pb.LeaseKeepAliveResponse{ID: req.ID, TTL: ttl})
}

func (h *handler) timeToLive(ctx context.Context, body []byte) ([]byte, error) {
	inner, ok := unwrap(body)
	if !ok {
		return nil, errBadRequest
	}
	var req pb.LeaseTimeToLiveRequest
	if err := proto.Unmarshal(inner, &req); err != nil {
		return nil, errBadRequest
	}
	reply, err := h.local.LeaseTimeToLiveHere(ctx, base.LeaseID(req.ID), req.Keys)
	if err != nil {
		return nil, err
	}
	return wrap(&pb.LeaseTimeToLiveResponse{
		Header: &pb.ResponseHeader{}, ID: req.ID, TTL: reply.TTL, GrantedTTL: reply.GrantedTTL, Keys: reply.Keys,
	})
}

// etcd's LeaseInternalRequest and LeaseInternalResponse each wrap a single message in field 1:
//
//	| 0a | length | LeaseTimeToLive{Request,Response} |
const wrapped = 1

func wrap(m proto.Message) ([]byte, error) {
	inner, err := proto.Marshal(m)
	if err != nil {
		return nil, err
	}
	b := protowire.AppendTag(make([]byte, 0, len(inner)+8), wrapped, protowire.BytesType)
	return protowire.AppendBytes(b, inner), nil
}

// unwrap returns the bytes of field 1 and whether it exists. Repeated fields are merged, as
// protobuf does. The result may share memory with b.
func unwrap(b []byte) (inner []byte, ok bool) {
	err := wire.EachField(b, func(num int, _ uint64, piece []byte) {
		switch {
		case num != wrapped || piece == nil:
		case !ok:
			inner, ok = piece, true
		default:
			inner = append(inner, piece...) // never writes into b, because the slice has no spare capacity
		}
	})
	return inner, ok && err == nil
}
