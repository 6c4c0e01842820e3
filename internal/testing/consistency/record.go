package consistency

import (
	"fmt"
	"hash/fnv"
)

// Record holds everything that Check needs. It can be stored and checked again later.
type Record struct {
	Name       string
	Seed       uint64
	Network    string
	Members    []string // name and binary
	Journal    []string // faults and restarts of the members
	Operations []Operation
	Watches    []WatchSession
	Compacted  []Compaction `json:",omitempty"` // compactions while there were watches
	Final      []Event      // all events, read from revision 1 at the end
	FinalRev   int64
	End        EndState

	// StaleEtcdLeader is set if an etcd member may have been paused or cut off while it was the leader.
	StaleEtcdLeader bool `json:",omitempty"`
}

// Compaction is a requested compaction.
type Compaction struct {
	At       int64 // when it was requested
	Revision int64
}

// Operation is one request of a client. Times are in nanoseconds since the start.
type Operation struct {
	Client int
	Member int   // the only member that the client used, or -1 for any member
	Life   int64 // number of restarts of that member; 0 if it restarted during the request
	Kind   string
	// Serializable reads may be stale. All other operations are linearizable.
	Serializable bool
	Call, Return int64
	Outcome      string
	Code, Error  string `json:",omitempty"`

	// Reads and writes.
	If        []Compare `json:",omitempty"`
	Then      []Step
	Else      []Step   `json:",omitempty"`
	Revision  int64    // in the header of the response
	Succeeded bool     // whether the Then branch was executed
	Results   []Result `json:",omitempty"` // one for each executed step

	// Leases.
	Lease int64 `json:",omitempty"`
	TTL   int64 `json:",omitempty"` // seconds, in the response
}

// Kinds of operations. The first three consist of a single step without conditions.
const (
	Put       = "put"
	Get       = "get"
	Delete    = "delete"
	Txn       = "txn"
	Grant     = "grant"
	KeepAlive = "keepalive"
	Revoke    = "revoke"
	// TimeToLive asks for the remaining time of a lease. The response is rounded down to seconds.
	TimeToLive = "timetolive"
)

// Outcomes of operations.
const (
	OK       = "ok"
	Unknown  = "unknown" // it may have taken effect, or may do so later
	Rejected = "refused" // it has not taken effect and never will
)

// Compare compares the modification revision of a key, which is 0 if the key does not exist.
type Compare struct {
	Key string
	Mod int64
}

// Step is one operation of a request.
type Step struct {
	Kind  string // Put, Get, Delete
	Key   string
	Value string `json:",omitempty"`
	Lease int64  `json:",omitempty"`
}

// Result is the response to a step. For a put, it holds the key's previous state.
type Result struct {
	KV      *Pair `json:",omitempty"`
	Deleted int64 `json:",omitempty"`
}

// Pair is the state of a key. Long values are replaced by a digest.
type Pair struct {
	Value                string
	Create, Mod, Version int64
	Lease                int64 `json:",omitempty"`
}

// Event is one change of a key.
type Event struct {
	Key    string
	Delete bool `json:",omitempty"`
	Pair   Pair // for a delete, only Mod is set
	// Prev is the previous state, if the watch asks for it.
	Prev *Pair `json:",omitempty"`
}

// WatchSession is one watch from its creation to its end.
type WatchSession struct {
	Member    int
	Start     int64           // start revision
	Prev      bool            // whether previous values were requested
	Responses []WatchResponse `json:"Answers"`
	Error     string          `json:",omitempty"`
}

// WatchResponse is one response of a watch.
type WatchResponse struct {
	At       int64 // when it was received
	Revision int64 // in the header
	Progress bool  `json:",omitempty"`
	Events   []Event
}

// EndState is the state of the members after all faults are repaired and the cluster is idle.
type EndState struct {
	Problems []string // expected states that were not reached in time
	Members  []MemberEnd
}

// MemberEnd is the state of one member.
type MemberEnd struct {
	Name                     string
	Hash                     uint32
	HashRevision             int64
	CompactRevision          int64
	MemberList               string
	Stores                   string // leases, users and so on, if the test can read them
	RaftIndex, RaftAppliedTo uint64
	RaftTerm                 uint64
}

// Digest returns a value as it is stored in a Record.
func Digest(value []byte) string {
	if len(value) <= 48 {
		return string(value)
	}
	h := fnv.New64a()
	h.Write(value)
	return fmt.Sprintf("%s...%d bytes %016x", value[:16], len(value), h.Sum64())
}

// Taken returns the executed steps.
func (op *Operation) Taken() []Step {
	if op.Succeeded || len(op.If) == 0 {
		return op.Then
	}
	return op.Else
}
