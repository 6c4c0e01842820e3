// Package wire encodes and decodes the hot protobuf messages without reflection. The byte fields of
// a decoded request alias the received buffer. A response is encoded in one pass into a Frame of
// exactly the right size; stored key-values and watch events are copied without decoding them. The
// package also wraps an encoded request in the InternalRaftRequest of a raft entry, and handles the
// encodings that different versions of etcd read differently; see Portable and UnmarshalLenient.
//
// Tests compare the package with google's protobuf and the generated types:
//   - A decoder accepts exactly the inputs that proto.Unmarshal accepts, with the same result:
//     unknown fields are skipped, the last value of a scalar wins, repeated sub-messages are merged,
//     and a later member of a oneof replaces an earlier member. Other inputs are rejected with the
//     same error text.
//   - An encoder writes the same bytes as proto.Marshal: fields are in number order, zero scalars are
//     omitted, and sub-messages that are present are written even if they are empty.
//
// A decoded message and its Raw field alias the input, which must not change while the message is
// used. Encoders copy their arguments. Messages that are rarely sent use package proto. Package rpc
// checks the content of requests.
//
// The package starts no goroutines and writes no files. Buffers larger than 1 KiB come from package
// bufpool, so that a transport can return them to the pool after writing.
package wire
