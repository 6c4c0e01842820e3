package jsongateway

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	keelsonv1 "keelson/api/keelson/v1"
)

// route is the method that a path calls.
type route struct {
	method            string // "/package.Service/Method"
	request, response *schema
	direct            bool // an encoder can convert the response
	kind              routeKind
}

type routeKind int

const (
	unary routeKind = iota
	// waiting is a unary method that may wait indefinitely, such as Lock.
	waiting
	serverStream
	bidiStream
)

// routeTable builds the routes.
type routeTable struct {
	schemas schemas
	byPath  map[string]*route
}

// newRoutes returns the routes by path.
func newRoutes() (map[string]*route, error) {
	t := routeTable{schemas: schemas{}, byPath: map[string]*route{}}
	// The paths of etcd's services are options in their .proto file.
	t.addFile(pb.File_rpc_proto, func(m protoreflect.MethodDescriptor) (paths []string) {
		rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
		for _, binding := range append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...) {
			if binding.GetPost() != "" {
				paths = append(paths, binding.GetPost())
			}
		}
		return paths
	})
	t.addFile(keelsonv1.File_api_keelson_v1_operations_proto, func(m protoreflect.MethodDescriptor) []string {
		return []string{"/keelson/v1/" + string(m.Name())}
	})
	return t.byPath, t.addRecipes()
}

func (t *routeTable) addFile(file protoreflect.FileDescriptor, pathsOf func(protoreflect.MethodDescriptor) []string) {
	for i := range file.Services().Len() {
		service := file.Services().Get(i)
		for j := range service.Methods().Len() {
			m := service.Methods().Get(j)
			kind := unary
			switch {
			case m.IsStreamingClient():
				kind = bidiStream
			case m.IsStreamingServer():
				kind = serverStream
			}
			name := "/" + string(service.FullName()) + "/" + string(m.Name())
			for _, path := range pathsOf(m) {
				t.byPath[path] = t.route(name, m.Input(), m.Output(), kind)
			}
		}
	}
}

func (t *routeTable) route(method string, request, response protoreflect.MessageDescriptor, kind routeKind) *route {
	r := &route{method: method, request: t.schemas.of(request), response: t.schemas.of(response), kind: kind}
	r.direct = r.response.isDirect(map[*schema]bool{})
	return r
}

// addRecipes adds Lock and Election, whose .proto files are part of etcd's server.
func (t *routeTable) addRecipes() error {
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
		path, method string
		file         protoreflect.FileDescriptor
		messages     protoreflect.Name // the prefix of the request's and the response's names
		kind         routeKind
	}{
		{"/v3/lock/lock", locks + "Lock", lock, "Lock", waiting},
		{"/v3/lock/unlock", locks + "Unlock", lock, "Unlock", unary},
		{"/v3/election/campaign", elections + "Campaign", election, "Campaign", waiting},
		{"/v3/election/proclaim", elections + "Proclaim", election, "Proclaim", unary},
		{"/v3/election/leader", elections + "Leader", election, "Leader", unary},
		{"/v3/election/observe", elections + "Observe", election, "Leader", serverStream},
		{"/v3/election/resign", elections + "Resign", election, "Resign", unary},
	} {
		all := r.file.Messages()
		t.byPath[r.path] = t.route(r.method, all.ByName(r.messages+"Request"), all.ByName(r.messages+"Response"), r.kind)
	}
	return nil
}
