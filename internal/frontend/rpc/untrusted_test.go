package rpc

import (
	"slices"
	"testing"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/safetext"
)

// fill sets every string field of m, at any depth, to the given text.
func fill(m protoreflect.Message, text string) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		switch f := fields.Get(i); {
		case f.IsMap():
			panic("safetext.Message skips maps such as " + f.FullName())
		case f.Kind() == protoreflect.StringKind && f.IsList():
			m.Mutable(f).List().Append(protoreflect.ValueOfString(text))
		case f.Kind() == protoreflect.StringKind:
			m.Set(f, protoreflect.ValueOfString(text))
		case f.Kind() == protoreflect.MessageKind && f.IsList():
			fill(m.Mutable(f).List().AppendMutable().Message(), text)
		case f.Kind() == protoreflect.MessageKind:
			fill(m.Mutable(f).Message(), text)
		}
	}
}

// FuzzResponses puts text into every string of every response that can have names or error messages.
func FuzzResponses(f *testing.F) {
	for _, s := range []string{"plain", "\xff", "\x1b[2J\r\n", "\u009b\u202e"} {
		f.Add(s)
	}
	etcd := pb.File_rpc_proto.Services()
	services := []protoreflect.ServiceDescriptor{
		keelsonv1.File_api_keelson_v1_operations_proto.Services().ByName("Operations"),
		etcd.ByName("Auth"), etcd.ByName("Cluster"), etcd.ByName("Maintenance"),
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, service := range services {
			// Valid text in etcd's API stays as it is, because clients use the names in later requests.
			wantText := safetext.Escape(text)
			if service.Name() != "Operations" && utf8.ValidString(text) {
				wantText = text
			}
			for i := range service.Methods().Len() {
				kind, err := protoregistry.GlobalTypes.FindMessageByName(service.Methods().Get(i).Output().FullName())
				if err != nil {
					t.Fatal(err)
				}
				sent, got, want := kind.New(), kind.New(), kind.New()
				fill(sent, text)
				fill(want, wantText)
				encoded, err := NewCodec(nil).Marshal(sent.Interface())
				if err == nil {
					err = proto.Unmarshal(encoded.Materialize(), got.Interface())
					encoded.Free()
				}
				if err != nil || !proto.Equal(got.Interface(), want.Interface()) {
					t.Errorf("%s with %q: got %v, %v, want %v", kind.Descriptor().Name(), text, got, err, want)
				}
			}
		}
	})
}

func TestPanicInOperationsFailsOnlyTheCall(t *testing.T) {
	guard := &lifecycle.Guard{Logger: zap.NewNop(), Count: func() {}}
	r := serve(t, &fakeMember{guard: guard, during: func() { panic("bug") }})
	changeState := []string{"RotateKeys", "BackupNow", "ScrubNow"}
	methods := keelsonv1.File_api_keelson_v1_operations_proto.Services().ByName("Operations").Methods()
	for i := range methods.Len() {
		name := string(methods.Get(i).Name())
		if slices.Contains(changeState, name) {
			continue
		}
		err := r.conn.Invoke(t.Context(), "/keelson.v1.Operations/"+name, &emptypb.Empty{}, &emptypb.Empty{})
		if status.Code(err) != codes.Internal {
			t.Errorf("%s: got %v, want the code Internal", name, err)
		}
	}
}
