// Package kubetypes decodes the values that Kubernetes stores, without its libraries. The result
// has the fields that kubectl shows, in the version in which the object is stored.
//
//	k8s\0 ...      protobuf: the built-in kinds
//	{ ...          JSON: custom resources
//	d9 d9 f7 ...   CBOR: custom resources, if that is switched on
//	k8s:enc: ...   encrypted by the API server
//
// Protobuf has no names of fields. They are in kubernetes.schema, which `make generate NAME=kubetypes` writes from
// the Go types of Kubernetes, and which is parsed on first use. Protobuf descriptors would not do:
// they do not say which zero is shown (replicas: 0) and which is left out.
//
// Any client can write any value. Size, depth and the number of fields are bounded; a value beyond
// a bound is an error. Any goroutine may call Decode.
package kubetypes
