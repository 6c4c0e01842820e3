// Package safetext turns untrusted bytes into text that is safe to show.
//
// Keys, values, names and error messages can hold any bytes. Invalid UTF-8 makes the Prometheus
// client panic and a protobuf message fail to marshal, and control characters can take over a
// terminal. Key and Escape return valid UTF-8 that consists of printable characters only.
//
// So that no caller has to remember this, text is also checked where it leaves the process:
//
//	responses      rpc.Codec calls Message
//	log lines      the encoder of package observability calls JSON and HideSecrets
//	metric labels  package observability calls Escape
//	spans          package observability replaces invalid UTF-8 and nothing else, to stay close to etcd's spans
//
// The console has its own escaping, because keys that it shows must convert back to the same bytes.
package safetext
