// Package obs has the logger and the metrics of a member, with etcd's names.
//
// NewLog returns a zap logger with etcd's keys, order and time format. Each output has a limited
// queue and a goroutine that writes, so logging never waits for a pipe or a disk.
//
// NewMetrics registers all metrics and returns them as fields, grouped by the part of the server
// that sets them. They exist from the start, with value 0. Other packages do not import Prometheus:
// they declare interfaces, which types of this package implement (ServerHooks, GRPC).
//
// There is no global registry and no global logger, so two members can run in one process.
// Log.Close ends the goroutines of the outputs. The caller runs WatchDescriptors.
package obs
