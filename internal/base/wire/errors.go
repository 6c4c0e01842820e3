package wire

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

// The two errors for invalid messages. The protobuf library follows its "proto:" prefix with a space
// character that varies between builds, so the Error methods ask the library for the text. That way,
// clients see the same text no matter which decoder rejected their message.
type (
	errMalformed struct{} // not protobuf
	errTooDeep   struct{} // more than maxDepth nested messages
)

func (errMalformed) Error() string {
	truncatedTag := []byte{0x80}
	return proto.Unmarshal(truncatedTag, &emptypb.Empty{}).Error()
}

func (errTooDeep) Error() string {
	noDepth := proto.UnmarshalOptions{RecursionLimit: -1}
	return noDepth.Unmarshal(nil, &emptypb.Empty{}).Error()
}
