// Package memory shares a fixed amount of memory among the clients of a process. It does not allocate anything.
// Code that holds memory on a client's behalf charges it here, and asks before it takes more. ADR 11 has the reasons.
//
// Charges form a tree:
//
//	Budget               all clients together
//	  client             an identity, as in fair queueing: user@host
//	    Account          a connection
//	      Reservation    a request or a stream; Close releases all that it holds
//
// An Account takes memory from the Budget in blocks, so small requests touch no shared counter.
//
// # Policy
//
// A connection is within its share if its client holds no more than an equal part of what clients may use freely,
// or if the connection holds no more than an equal part of that part. What happens depends on how full the budget is:
//
//	       within its share    beyond its share
//	 60%                       Wait. If somebody waits, stalled streams of others are reset
//	 75%                       Full
//	 85%   Wait                stalled streams are reset sooner
//	 95%   the largest connections of the largest clients are closed
//	100%   Full, and new connections wait
//
// New watchers wait only halfway to the next threshold, and not below 100% if their client is within its share as
// a whole. Fixed costs that stay for long are charged at half their size; see Resident.
//
// A connection can always have a few small requests in progress. While users are required, all connections without
// one form a single client, which reaches Wait and Full at a small part of the budget. Memory is taken back from
// the host that holds the most of it.
//
// Requests that hold memory and need more could wait for each other forever. Therefore one request at a time may
// overdraw the budget by any amount. Each waiting request gets that turn eventually, smallest client first.
// Requests that are still arriving take turns of their own (ReserveArrival).
// The turn ends when the overdrawn bytes are released, or as soon as they fit into the budget.
//
// # Concurrency
//
// All methods may be called from any goroutine and with any lock held, except those that take a context, which may
// block. Callbacks run on the goroutine of Budget.Run, with no lock held.
//
// A nil *Budget, *Account or *Reservation counts nothing and allows everything. It stands for the member's own work.
package memory
