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
	ProblemCertificate  ProblemKind = "certificate_ends"   // a certificate or a CA has expired or will expire soon
	ProblemTLSFiles     ProblemKind = "tls_files"          // a TLS file cannot be loaded, or no longer trusts a peer
	ProblemMemoryLow    ProblemKind = "memory_low"         // the data leaves clients too little of the memory limit

	ProblemOtherKeys       ProblemKind = "other_keys"       // the member's keys may belong to another history
	ProblemOtherGeneration ProblemKind = "other_generation" // there is a leader, but a peer has another generation

	// These kinds appear only in a member's report for a survey. The features that they concern have their own metrics.
	ProblemBackups     ProblemKind = "backups_failing" // backups cannot be written, or a restore would be incomplete
	ProblemNoCommits   ProblemKind = "no_commits"      // there is a leader, but its entries are not committed
	ProblemDamage      ProblemKind = "damaged_files"   // a scrub has found damage that was not repaired
	ProblemDataDiffers ProblemKind = "data_differs"    // the last comparison found another member with other data
	ProblemKeySource   ProblemKind = "key_source"      // the encryption key cannot be fetched, so a restart would fail
	ProblemOverload    ProblemKind = "overloaded"      // requests have recently waited long, or were rejected
)
