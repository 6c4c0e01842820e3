// Package kubetypes decodes the values that Kubernetes stores, without its libraries. The result
// has the fields that kubectl shows, in the version in which the object is stored.
//
//	k8s\0 ...      protobuf: the built-in kinds
//	{ ...          JSON: custom resources
//	d9 d9 f7 ...   CBOR: custom resources, if enabled
//	k8s:enc: ...   encrypted by the API server
//
// Protobuf does not encode field names, so they come from kubernetes.schema, which is generated from
// Kubernetes' Go types by the gen command and parsed on first use. Protobuf descriptors would not be enough,
// because they do not say which zero values are shown (replicas: 0) and which are omitted.
//
// Values are untrusted, because any client can write them. Decode returns an error if a value exceeds
// the limits on size, depth or number of fields. It is safe for concurrent use.
package kubetypes
