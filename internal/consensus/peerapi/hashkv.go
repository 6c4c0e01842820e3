package peerapi

import (
	"encoding/json"
	"errors"
	"net/http"

	"go.uber.org/zap"

	"keelson/internal/base/errs"
)

// hashRequest and hashResponse mirror the JSON encoding of etcd's protobuf structs, in which numbers are
// unquoted and zeros are omitted.
type hashRequest struct {
	Revision int64 `json:"revision,omitempty"`
}

type hashResponse struct {
	Header          *hashHeader `json:"header,omitempty"`
	Hash            uint32      `json:"hash,omitempty"`
	CompactRevision int64       `json:"compact_revision,omitempty"`
	HashRevision    int64       `json:"hash_revision,omitempty"`
}

type hashHeader struct {
	Revision int64 `json:"revision,omitempty"`
}

func (h *handler) hashKV(w http.ResponseWriter, r *http.Request) {
	cluster := h.local.ClusterID().String()
	if asked := r.Header.Get(headerClusterID); asked != "" && asked != cluster {
		http.Error(w, textClusterMismatch, http.StatusPreconditionFailed)
		return
	}
	body, ok := readBody(w, r)
	if !ok {
		return
	}
	var req hashRequest
	if err := json.Unmarshal(body, &req); err != nil {
		h.lg.Warn("failed to unmarshal request", zap.Error(err))
		http.Error(w, "error unmarshalling request", http.StatusBadRequest)
		return
	}
	reply, err := h.local.HashKV(r.Context(), req.Revision)
	if err != nil {
		h.lg.Warn("failed to get hashKV", zap.Int64("requested-revision", req.Revision), zap.Error(err))
		http.Error(w, hashErrorText(err), http.StatusBadRequest)
		return
	}
	w.Header().Set(headerClusterID, cluster)
	send(w, "application/json", encode(hashResponse{
		Header: &hashHeader{Revision: reply.Revision}, Hash: reply.Hash,
		CompactRevision: reply.CompactRevision, HashRevision: reply.HashRevision,
	}))
}

// hashErrorText returns the text of an error without the API's prefix, as etcd sends it.
func hashErrorText(err error) string {
	switch {
	case errors.Is(err, errs.ErrCompacted):
		return textCompacted
	case errors.Is(err, errs.ErrFutureRev):
		return textFutureRev
	}
	return err.Error()
}
