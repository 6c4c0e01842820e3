package peerapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/config"
	"keelson/internal/state/membership"
)

// NewHandler returns the handler for the peer port. It serves this package's endpoints using the given Local,
// and passes /raft and the paths below it to the raft handler, which may be nil. Other paths get a 404.
func NewHandler(local Local, raft http.Handler, lg *zap.Logger) http.Handler {
	h := &handler{local: local, lg: lg}
	mux := http.NewServeMux()
	mux.HandleFunc("/", http.NotFound)
	if raft != nil {
		mux.Handle("/raft", raft)
		mux.Handle("/raft/", raft)
	}
	mux.HandleFunc(pathVersion, only(http.MethodGet, h.version))
	mux.HandleFunc(pathMembers, only(http.MethodGet, h.members))
	mux.HandleFunc(pathPromote, only(http.MethodPost, h.promote))
	mux.HandleFunc(pathHashKV, only(http.MethodGet, h.hashKV))
	mux.HandleFunc(pathDowngrade, only(http.MethodGet, h.downgrade))
	mux.HandleFunc(pathLeases, h.lease(h.renew))
	mux.HandleFunc(pathRenewals, only(http.MethodPost, h.renewals))
	mux.HandleFunc(pathLeaseInternal, h.lease(h.timeToLive))
	return mux
}

type handler struct {
	local Local
	lg    *zap.Logger
}

func only(method string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != method {
			w.Header().Set("Allow", method)
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		next(w, r)
	}
}

func (h *handler) setClusterID(w http.ResponseWriter) {
	w.Header().Set(headerClusterID, h.local.ClusterID().String())
}

// send writes a response. A write error only means that the client is gone, so it is ignored.
func send(w http.ResponseWriter, contentType string, body []byte) {
	w.Header().Set("Content-Type", contentType)
	_, _ = w.Write(body)
}

// encode returns the JSON encoding of v, which must be a value that can always be encoded.
func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("peerapi: encode %T: %v", v, err))
	}
	return b
}

func (h *handler) version(w http.ResponseWriter, _ *http.Request) {
	var v Versions
	v.Server, v.Cluster, v.Storage = h.local.Versions()
	if v.Cluster == "" {
		v.Cluster = ClusterNotDecided
	}
	if v.Storage == "" {
		v.Storage = storageUnknown
	}
	w.Header().Set(config.VersionHeader, config.KeelsonVersion)
	send(w, "application/json", encode(v))
}

func (h *handler) members(w http.ResponseWriter, _ *http.Request) {
	h.setClusterID(w)
	sendMembers(w, h.local.Members())
}

// sendMembers writes a member list as etcd does: with a trailing newline, and as "null" if it is empty.
func sendMembers(w http.ResponseWriter, ms []membership.Member) {
	if len(ms) == 0 {
		ms = nil
	}
	send(w, "application/json", append(encode(ms), '\n'))
}

func (h *handler) promote(w http.ResponseWriter, r *http.Request) {
	h.setClusterID(w)
	text := strings.TrimPrefix(r.URL.Path, pathPromote)
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		http.Error(w, fmt.Sprintf("member %s %s", text, textNotInCluster), http.StatusNotFound)
		return
	}
	ms, err := h.local.PromoteMember(r.Context(), id, r.Header.Get("Authorization"))
	switch {
	case err == nil:
		sendMembers(w, ms)
		return
	case errors.Is(err, errs.ErrMemberNotFound):
		http.Error(w, textMemberNotFound, http.StatusNotFound)
	case errors.Is(err, errs.ErrMemberNotLearner):
		http.Error(w, textMemberNotLearner, http.StatusPreconditionFailed)
	case errors.Is(err, errs.ErrLearnerNotReady):
		http.Error(w, errs.ErrLearnerNotReady.Error(), http.StatusPreconditionFailed)
	default:
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusInternalServerError)
		_, _ = io.WriteString(w, `{"message":"Internal Server Error"}`)
	}
	h.lg.Warn("failed to promote a member", zap.Stringer("member-id", base.MemberID(id)), zap.Error(err))
}

func (h *handler) downgrade(w http.ResponseWriter, r *http.Request) {
	h.setClusterID(w)
	enabled, err := h.local.DowngradeEnabled(r.Context())
	if err != nil {
		http.Error(w, fmt.Sprintf("failed linearized read: %v", err), http.StatusInternalServerError)
		return
	}
	send(w, "text/plain", strconv.AppendBool(nil, enabled))
}

// readBody reads a request body of limited size. If it returns false, it has already rejected the request.
func readBody(w http.ResponseWriter, r *http.Request) ([]byte, bool) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		http.Error(w, "request body too large", http.StatusRequestEntityTooLarge)
	case err != nil:
		http.Error(w, "error reading body", http.StatusBadRequest)
	}
	return b, err == nil
}
