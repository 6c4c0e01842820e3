// Package leader tracks which member is the leader, confirms this member's own leadership, and forwards
// requests that only the leader can serve.
//
// A Tracker learns the results of elections from package replica. Every action of a leader belongs to
// one term: Term returns that term, and Confirm checks that a quorum followed this member in it
// within the last election timeout.
package leader
