// Package load runs loads on members and records the latency of each request.
//
// There are three kinds of load. A Closed load measures throughput: each client sends its next request
// once it has the previous response. A Paced load measures the latency that users see: it starts
// requests at a fixed rate, even while earlier ones are outstanding. If the system pauses, every
// request due in that time is late, not just one per client. A Burst is a closed load that is short
// enough for several systems to take turns.
package load
