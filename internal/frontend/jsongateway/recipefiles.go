package jsongateway

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// Descriptors for the messages of etcd's v3lock.proto and v3election.proto. They are not
// registered, because another package may register the originals.

// field describes a field of a message. Its field number is its position in the message.
type field struct {
	name string
	// The of field is the type: "bytes", "int64" or the full name of a message.
	of string
}

type message struct {
	name   string
	fields []field
}

// header returns the first field of every response.
func header() field { return field{"header", "etcdserverpb.ResponseHeader"} }

func lockFile() (protoreflect.FileDescriptor, error) {
	return describe("v3lockpb", []message{
		{"LockRequest", []field{{"name", "bytes"}, {"lease", "int64"}}},
		{"LockResponse", []field{header(), {"key", "bytes"}}},
		{"UnlockRequest", []field{{"key", "bytes"}}},
		{"UnlockResponse", []field{header()}},
	})
}

func electionFile() (protoreflect.FileDescriptor, error) {
	const leaderKey = "v3electionpb.LeaderKey"
	return describe("v3electionpb", []message{
		{"LeaderKey", []field{{"name", "bytes"}, {"key", "bytes"}, {"rev", "int64"}, {"lease", "int64"}}},
		{"CampaignRequest", []field{{"name", "bytes"}, {"lease", "int64"}, {"value", "bytes"}}},
		{"CampaignResponse", []field{header(), {"leader", leaderKey}}},
		{"LeaderRequest", []field{{"name", "bytes"}}},
		{"LeaderResponse", []field{header(), {"kv", "mvccpb.KeyValue"}}},
		{"ResignRequest", []field{{"leader", leaderKey}}},
		{"ResignResponse", []field{header()}},
		{"ProclaimRequest", []field{{"leader", leaderKey}, {"value", "bytes"}}},
		{"ProclaimResponse", []field{header()}},
	})
}

// describe returns the descriptor of a proto3 file.
func describe(pkg string, messages []message) (protoreflect.FileDescriptor, error) {
	file := &descriptorpb.FileDescriptorProto{
		Name: proto.String("keelson/" + pkg + ".proto"), Package: proto.String(pkg), Syntax: proto.String("proto3"),
	}
	for _, imported := range []proto.Message{(*pb.ResponseHeader)(nil), (*mvccpb.KeyValue)(nil)} {
		file.Dependency = append(file.Dependency, imported.ProtoReflect().Descriptor().ParentFile().Path())
	}
	for _, m := range messages {
		d := &descriptorpb.DescriptorProto{Name: proto.String(m.name)}
		for i, f := range m.fields {
			d.Field = append(d.Field, f.describe(int32(i+1)))
		}
		file.MessageType = append(file.MessageType, d)
	}
	described, err := protodesc.NewFile(file, protoregistry.GlobalFiles)
	if err != nil {
		return nil, fmt.Errorf("describing %s: %w", pkg, err)
	}
	return described, nil
}

func (f field) describe(number int32) *descriptorpb.FieldDescriptorProto {
	d := &descriptorpb.FieldDescriptorProto{
		Name: proto.String(f.name), Number: proto.Int32(number),
		Label: descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL.Enum(),
	}
	switch f.of {
	case "bytes":
		d.Type = descriptorpb.FieldDescriptorProto_TYPE_BYTES.Enum()
	case "int64":
		d.Type = descriptorpb.FieldDescriptorProto_TYPE_INT64.Enum()
	default:
		d.Type, d.TypeName = descriptorpb.FieldDescriptorProto_TYPE_MESSAGE.Enum(), proto.String("."+f.of)
	}
	return d
}
