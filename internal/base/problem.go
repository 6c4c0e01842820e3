package base

// Problem is something wrong with a member that is still running.
type Problem struct {
	Kind ProblemKind
	// Text explains the problem to an operator. Its wording may change, so programs must use Kind.
	Text string
}

// ProblemKind classifies a Problem. The values must not change, because they are sent to clients and
// each one is the suffix of a keelson_server_ metric.
type ProblemKind string

// The kinds of problems.
const (
	ProblemDiskFull     ProblemKind = "disk_full"          // writes are rejected for lack of disk space
	ProblemNotFollowing ProblemKind = "not_following"      // raft entries cannot be stored or applied
	ProblemWithdrawn    ProblemKind = "withdrawn"          // the member closes client connections
	ProblemNoMajority   ProblemKind = "waits_for_majority" // the member knows of no leader
	ProblemDiskSlow     ProblemKind = "disk_slow"          // syncs of the raft log are slow
	ProblemPaused       ProblemKind = "paused"             // the process recently did not run for a while
	ProblemCertificate  ProblemKind = "certificate_ends"   // a certificate has expired or will expire soon
	ProblemMemoryLow    ProblemKind = "memory_low"         // the data leaves clients too little of the memory limit

	ProblemOtherKeys       ProblemKind = "other_keys"       // the member's keys may belong to another history
	ProblemOtherGeneration ProblemKind = "other_generation" // there is a leader, but a peer has another generation
)
