// Package wire encodes and decodes the hot protobuf messages without reflection. The byte fields of
// a decoded request alias the received buffer. A response is encoded in one pass into a Frame of
// exactly the right size; stored key-values and watch events are copied without decoding them. The
// package also puts an encoded request into the InternalRaftRequest of a raft entry, and deals
// with the encodings that versions of etcd read differently, see Portable and UnmarshalLenient.
//
// Tests compare the package with google's protobuf and the generated types:
//   - A decoder accepts exactly the inputs that proto.Unmarshal accepts, with the same result:
//     unknown fields are skipped, the last scalar counts, repeated sub-messages are merged, a later
//     member of a oneof replaces the earlier one. Other inputs are rejected with the same error
//     text.
//   - An encoder writes the same bytes as proto.Marshal: fields in number order, no zero scalars,
//     present sub-messages also when empty.
//
// A decoded message and its Raw field alias the input, which must not change while the message is
// used. Encoders copy their arguments. Messages that are rarely sent use package proto. Package rpc
// checks the content of requests.
//
// The package starts no goroutines and writes no files. Buffers larger than 1 KiB come from package
// bufpool, so that a transport can return them to the pool after writing.
package wire
