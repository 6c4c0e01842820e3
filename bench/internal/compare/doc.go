// Package compare compares Keelson with etcd on one machine, with equal settings and loads. It prints
// throughput, latency, CPU time of the servers per operation, memory and written bytes of both, and
// their ratios. It also writes the results as JSON and as a chart. It enforces no thresholds.
//
// Both servers run all the time, and the load alternates between them in short turns, because the
// speed of a shared machine changes from minute to minute. Both sync every write. The load
// generator is this process, on the same CPUs. It uses little CPU time (see package lean), and that
// time is printed too, so that you can tell whether it affects the result.
//
// A stage is a pair of new clusters with some data. Its workloads (type work) run one after another.
// Each workload has several rounds, with one turn per system. The ratio reported for a metric is the
// ratio of the medians, and its spread is the range of the ratios of the individual rounds.
package compare
