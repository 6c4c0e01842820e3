package wire

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

// The two errors for invalid messages. Their text has the prefix "proto:" with a blank that the
// protobuf library chooses for each build. So Error creates the text with the library. Clients then
// see the same text for messages that the library decodes.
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
