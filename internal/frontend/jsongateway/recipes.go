package jsongateway

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// route is one method that has no generated code for JSON.
type route struct {
	path, method      string
	request, response protoreflect.MessageDescriptor
	stream            bool
	conn              grpc.ClientConnInterface
	mux               *runtime.ServeMux
}

// registerRecipes registers Lock and Election, like the generated code for the other services.
func registerRecipes(mux *runtime.ServeMux, conn grpc.ClientConnInterface) error {
	lock, err := lockFile()
	if err != nil {
		return err
	}
	election, err := electionFile()
	if err != nil {
		return err
	}
	const locks, elections = "/v3lockpb.Lock/", "/v3electionpb.Election/"
	for _, r := range []struct {
		path, method      string
		file              protoreflect.FileDescriptor
		request, response protoreflect.Name
		stream            bool
	}{
		{"/v3/lock/lock", locks + "Lock", lock, "LockRequest", "LockResponse", false},
		{"/v3/lock/unlock", locks + "Unlock", lock, "UnlockRequest", "UnlockResponse", false},
		{"/v3/election/campaign", elections + "Campaign", election, "CampaignRequest", "CampaignResponse", false},
		{"/v3/election/proclaim", elections + "Proclaim", election, "ProclaimRequest", "ProclaimResponse", false},
		{"/v3/election/leader", elections + "Leader", election, "LeaderRequest", "LeaderResponse", false},
		{"/v3/election/observe", elections + "Observe", election, "LeaderRequest", "LeaderResponse", true},
		{"/v3/election/resign", elections + "Resign", election, "ResignRequest", "ResignResponse", false},
	} {
		messages := r.file.Messages()
		t := &route{
			path: r.path, method: r.method, stream: r.stream, conn: conn, mux: mux,
			request: messages.ByName(r.request), response: messages.ByName(r.response),
		}
		if err := mux.HandlePath(http.MethodPost, r.path, t.serve); err != nil {
			return err
		}
	}
	return nil
}

// serve handles one request.
func (t *route) serve(w http.ResponseWriter, r *http.Request, _ map[string]string) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	in, out := runtime.MarshalerForRequest(t.mux, r)
	call, err := runtime.AnnotateContext(ctx, t.mux, r, t.method, runtime.WithHTTPPathPattern(t.path))
	if err != nil {
		runtime.HTTPError(ctx, t.mux, out, w, r, err)
		return
	}
	request, err := t.read(in, r)
	if err != nil {
		runtime.HTTPError(runtime.NewServerMetadataContext(call, runtime.ServerMetadata{}), t.mux, out, w, r, err)
		return
	}
	if t.stream {
		t.forwardStream(call, out, w, r, request)
		return
	}
	response, md := dynamicpb.NewMessage(t.response), runtime.ServerMetadata{}
	err = t.conn.Invoke(call, t.method, request, response, grpc.Header(&md.HeaderMD), grpc.Trailer(&md.TrailerMD))
	call = runtime.NewServerMetadataContext(call, md)
	if err != nil {
		runtime.HTTPError(call, t.mux, out, w, r, err)
		return
	}
	runtime.ForwardResponseMessage(call, t.mux, out, w, r, response)
}

// read decodes the request from the body. An empty body is an empty request. The rest of the body is discarded,
// so that the connection can be reused.
func (t *route) read(in runtime.Marshaler, r *http.Request) (proto.Message, error) {
	request := dynamicpb.NewMessage(t.request)
	if err := in.NewDecoder(r.Body).Decode(request); err != nil && !errors.Is(err, io.EOF) {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	_, _ = io.Copy(io.Discard, r.Body) // the request is complete
	return request, nil
}

// forwardStream forwards the responses of a streaming method.
func (t *route) forwardStream(
	call context.Context,
	out runtime.Marshaler,
	w http.ResponseWriter,
	r *http.Request,
	request proto.Message,
) {
	stream, md, err := t.open(call, request)
	call = runtime.NewServerMetadataContext(call, md)
	if err != nil {
		runtime.HTTPError(call, t.mux, out, w, r, err)
		return
	}
	runtime.ForwardResponseStream(call, t.mux, out, w, r, func() (proto.Message, error) {
		response := dynamicpb.NewMessage(t.response)
		return response, stream.RecvMsg(response)
	})
}

// open sends the request of a streaming method and waits for the response headers.
func (t *route) open(
	call context.Context,
	request proto.Message,
) (stream grpc.ClientStream, md runtime.ServerMetadata, err error) {
	if stream, err = t.conn.NewStream(call, &grpc.StreamDesc{ServerStreams: true}, t.method); err != nil {
		return nil, md, err
	}
	if err = stream.SendMsg(request); err != nil {
		return nil, md, err
	}
	if err = stream.CloseSend(); err != nil {
		return nil, md, err
	}
	md.HeaderMD, err = stream.Header()
	return stream, md, err
}
