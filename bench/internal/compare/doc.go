// Package compare compares Keelson with etcd on one machine, with equal settings and loads. It prints
// throughput, latency, CPU time of the servers per operation, memory and written bytes of both, and
// their ratios. It also writes the results as JSON and as a chart. No result makes it fail.
//
// Both servers run all the time, and the load alternates between them in short turns, because the
// speed of a shared machine changes from minute to minute. Both sync every write. The load
// generator is this process, on the same processors. It uses little CPU time (internal/lean), which
// is printed, too: so you see whether it affects the result.
//
// A stage is a pair of new clusters with some data. Its works run one after the other. Each work
// has several rounds, with one turn per system. The ratio of a figure is the ratio of the medians.
// Its spread is the smallest and largest ratio within a round.
package compare
