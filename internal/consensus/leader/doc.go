// Package leader knows which member is the leader, confirms that this one is, and sends requests to
// the leader that only it can answer.
//
// A Tracker gets the results of elections from package replica. An action of the leader belongs to
// one term: Term returns it, and Confirm confirms that a quorum followed this member in that term
// within the last election timeout.
package leader
