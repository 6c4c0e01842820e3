package hosted

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/errs"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/frontend/console"
	"keelson/internal/state/auth"
	"keelson/internal/state/membership"
)

// RelayPath is where Calls.ServeRelay must be served on the peer port.
const RelayPath = "/keelson/v1/console"

const (
	headerClusterID  = "X-Etcd-Cluster-ID"
	maxRequestBytes  = 64 << 10
	maxResponseBytes = 64 << 20
	relayTimeout     = 15 * time.Second
)

// relayRequest and relayResponse are the JSON bodies of a relayed call. Message is encoded protobuf.
type relayRequest struct {
	Method, User string
	Message      []byte
}

type relayResponse struct {
	Code    codes.Code
	Error   string
	Trailer metadata.MD
	Message []byte
}

// ServeRelay makes a call for the console of another member. It trusts the name of the user in the
// request, so it must be served behind a peerapi.Verifier.
func (c *Calls) ServeRelay(w http.ResponseWriter, r *http.Request, from membership.Member) {
	if r.Method != http.MethodPost || r.Header.Get(headerClusterID) != c.ClusterID.String() {
		http.Error(w, "cluster ID mismatch", http.StatusPreconditionFailed)
		return
	}
	var q relayRequest
	var request, response emptypb.Empty // Empty preserves any message as unknown fields
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
	if err != nil || json.Unmarshal(body, &q) != nil || !console.IsMemberMethod(q.Method) ||
		proto.Unmarshal(q.Message, &request) != nil {
		http.Error(w, "not a call of the console", http.StatusBadRequest)
		return
	}
	if _, exists := c.Auth.View().PasswordHash(q.User); !exists {
		q.User = "" // unknown names must not displace the connections of users
	}
	if !isPolled(q.Method) {
		peerapi.Audit(c.Logger, "serving a call from the console of another member", r, from,
			zap.String("method", q.Method), zap.String("user", q.User))
	}
	ctx, cancel := context.WithTimeout(r.Context(), relayTimeout)
	defer cancel()
	var a relayResponse
	s := status.Convert(cluster{c, q.User}.Invoke(ctx, q.Method, &request, &response, grpc.Trailer(&a.Trailer)))
	a.Code, a.Error, a.Message = s.Code(), s.Message(), response.ProtoReflect().GetUnknown()
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(a) // fails only if the other member has disconnected
}

// isPolled reports whether a method only returns the statistics that open pages poll for. Such
// calls reveal no keys or leases and change nothing, so they are not logged.
func isPolled(method string) bool {
	return strings.HasSuffix(method, "Status") || strings.HasSuffix(method, "/Series")
}

// Relay serves the method of that name in keelson.v1.Operations. It makes the call as the given caller.
func (h *Host) Relay(
	ctx context.Context,
	who auth.Caller,
	r *keelsonv1.RelayRequest,
) (*keelsonv1.RelayResponse, error) {
	login, err := h.LoginOf(who)
	if err != nil {
		return nil, err
	}
	if !console.IsMemberMethod(r.GetMethod()) { // This includes Relay itself, so a call cannot go in circles.
		return nil, errs.New(errs.InvalidArgument, "this method cannot be relayed to another member")
	}
	if len(r.GetRequest()) > maxRequestBytes/2 { // The other half is for the encoding as JSON.
		return nil, errs.ErrRequestTooLarge
	}
	var request, response emptypb.Empty
	if proto.Unmarshal(r.GetRequest(), &request) != nil {
		return nil, errs.New(errs.InvalidArgument, "the request to relay is not a protocol buffer")
	}
	members := h.Calls.Members()
	i := slices.IndexFunc(members, func(m membership.Member) bool { return uint64(m.ID) == r.GetMemberId() })
	if i < 0 {
		// This member may be behind, so the client should try another way.
		return &keelsonv1.RelayResponse{Code: uint32(codes.Unavailable), Error: "there is no such member"}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	var trailer metadata.MD
	conn := login.Cluster.Member(&pb.Member{ID: r.GetMemberId(), PeerURLs: members[i].PeerURLs})
	s := status.Convert(conn.Invoke(ctx, r.GetMethod(), &request, &response, grpc.Trailer(&trailer)))
	out := &keelsonv1.RelayResponse{
		Code: uint32(s.Code()), Error: s.Message(), Response: response.ProtoReflect().GetUnknown(),
	}
	for _, key := range slices.Sorted(maps.Keys(trailer)) {
		for _, value := range trailer[key] {
			out.Trailer = append(out.Trailer, &keelsonv1.RelayResponse_Field{Key: key, Value: []byte(value)})
		}
	}
	return out, nil
}

// relay is a connection to another member, for one user.
type relay struct {
	calls *Calls
	user  string
	urls  []string
}

func (r relay) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	message, err := proto.Marshal(request.(proto.Message))
	if err != nil {
		return err
	}
	var a relayResponse
	for _, url := range r.urls {
		if a, err = r.post(ctx, url, relayRequest{method, r.user, message}); err == nil {
			break
		}
	}
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	for _, o := range options {
		if t, ok := o.(grpc.TrailerCallOption); ok {
			*t.TrailerAddr = a.Trailer
		}
	}
	if a.Code != codes.OK {
		return status.Error(a.Code, a.Error)
	}
	return proto.Unmarshal(a.Message, response.(proto.Message))
}

func (r relay) post(ctx context.Context, url string, q relayRequest) (a relayResponse, err error) {
	body, err := json.Marshal(q)
	if err != nil {
		return a, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url+RelayPath, bytes.NewReader(body))
	if err != nil {
		return a, err
	}
	request.Header.Set(headerClusterID, r.calls.ClusterID.String())
	// This allows net/http to resend the request if an idle connection was closed.
	request.Header["Idempotency-Key"] = nil
	response, err := r.calls.Peers.RoundTrip(request)
	if err != nil {
		return a, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	switch {
	case err != nil:
		return a, err
	case response.StatusCode == http.StatusNotFound:
		return relayResponse{Code: codes.Unimplemented, Error: "the member runs etcd"}, nil
	case response.StatusCode != http.StatusOK:
		return a, fmt.Errorf("%s: %.200s", url, bytes.TrimSpace(body))
	}
	err = json.Unmarshal(body, &a)
	return a, err
}

func (relay) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, "streams are not relayed to other members")
}
