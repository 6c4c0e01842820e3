// Package observability provides a member's logger, metrics and traces, using etcd's names.
//
// NewLog returns a zap logger with etcd's keys, field order and time format. Each output has a bounded
// queue and its own writer goroutine, so logging never blocks on a pipe or a disk.
//
// NewMetrics registers all metrics and returns them as fields, grouped by the part of the server
// that sets them. They exist from startup with the value 0. Other packages do not import Prometheus;
// they declare interfaces that types in this package implement (ServerHooks, GRPC).
//
// There is no global registry and no global logger, so several members can run in one process.
// Log.Close stops the writer goroutines. The caller is responsible for running WatchDescriptors.
package observability
