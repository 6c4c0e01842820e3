package control

import (
	"time"

	"keelson/internal/base"
)

// The paths of the requests.
const (
	// Prefix begins all paths.
	Prefix = "/keelson/v1/cluster/"
	// StatusPath has no request body, and returns a Status.
	StatusPath = Prefix + "status"
	// InitPath takes an Init, and returns an Accepted.
	InitPath = Prefix + "init"
	// SnapshotPath takes the bytes of a snapshot file with their Content-Length, and returns an Accepted.
	SnapshotPath = Prefix + "init-from-snapshot"
	// RecoverPath takes a Recover, and returns a Plan.
	RecoverPath = Prefix + "recover"
	// SurveyPath returns a keelson.v1.SurveyResponse in the JSON form of protocol buffers. Unlike the other paths, it
	// is also served by a member that runs without --peers.
	SurveyPath = Prefix + "survey"
)

// State summarizes what a peer is doing.
type State string

// The states of a peer. A peer reports one of the first four; the others are how it looks from outside.
const (
	Waiting  State = "waiting"  // it cannot serve clients, and its Reason says why
	Creating State = "creating" // it is building the first member of a new cluster
	Joining  State = "joining"  // it is a learner that is catching up
	Serving  State = "serving"  // it is a voter with a leader, and serves clients

	Silent    State = "silent"    // it does not respond
	Unmanaged State = "unmanaged" // it responds, but runs etcd, or Keelson without --peers
	Foreign   State = "foreign"   // it has another token, or takes itself for another peer
)

// Status describes all peers, as one member sees them.
type Status struct {
	// Summary is one sentence about the whole cluster. If something is wrong, it says why and what to do.
	Summary string `json:"summary"`
	// Healthy means that every listed peer is a serving voter of the same cluster, and that no change is pending.
	Healthy bool `json:"healthy"`
	// Cluster is the ID of the cluster that has a leader, in hexadecimal, or "" if there is no such cluster.
	Cluster string `json:"cluster,omitempty"`
	// Generation is the generation of that cluster. Its Reason and Began tell whether and when it was recovered.
	Generation base.Generation `json:"generation,omitzero"`
	// Open reports whether that cluster serves clients on at least one member.
	Open bool `json:"open"`
	// FailureTolerance is how many more voters that cluster can lose.
	FailureTolerance int `json:"failure_tolerance"`
	// Peers has the listed peers in the order of their URLs, followed by members that are not listed.
	Peers []Peer `json:"peers"`
}

// Peer describes one machine. Its texts come from other machines, so they must be escaped for display.
type Peer struct {
	URL    string `json:"url"`
	Listed bool   `json:"listed"`
	State  State  `json:"state"`
	// Reason explains the state. A serving peer has one only if it knows of a problem.
	Reason string `json:"reason,omitempty"`
	Name   string `json:"name,omitempty"`
	// Member and Cluster are IDs in hexadecimal. They are empty if the peer has no data or does not respond.
	Member  string `json:"member,omitempty"`
	Cluster string `json:"cluster,omitempty"`
	Role    string `json:"role,omitempty"` // "leader", "voter" or "learner"; empty if the peer is not a member
	// Kept lists the directories with earlier data that the peer has set aside.
	Kept []string `json:"kept,omitempty"`
	// Order is the Accepted.Cluster of a command that the peer is holding or carrying out.
	Order string `json:"order,omitempty"`
	// FailedOrder is the Accepted.Cluster of the last command that failed on the peer, and Failure is the reason.
	FailedOrder string `json:"failed_order,omitempty"`
	Failure     string `json:"failure,omitempty"`
}

// Init asks for a new cluster on peers that are all empty.
type Init struct {
	// FromBackup is a restore point in the syntax of backup.ParseSelector, such as "latest". If it is empty, the new
	// cluster is empty too.
	FromBackup string `json:"from_backup,omitempty"`
	// At, if not zero, selects the state at that time.
	At time.Time `json:"at,omitzero"`
	// Identity is the content of a restore key file. The member keeps it in memory until the command has ended.
	Identity []byte `json:"identity,omitempty"`
}

// Accepted means that the work has begun. It is complete when Status is Open with this Cluster. It has failed when a
// peer reports this Cluster as its FailedOrder, or when all peers respond and none has it as its Order or Cluster.
// The member that accepted the command restarts its listeners along the way, so requests can fail meanwhile.
type Accepted struct {
	// Cluster is the ID that the new cluster will have, in hexadecimal.
	Cluster string `json:"cluster"`
	// Source says what the cluster starts with, as in "no keys" or "the backup 5b0c…:4711@5000 of 2026-12-26T10:00:00Z".
	Source   string   `json:"source"`
	Warnings []string `json:"warnings,omitempty"`
}

// Recover asks for the plan to recover a cluster that has lost its quorum, or for that plan to be carried out.
type Recover struct {
	// Confirm is the Token of a Plan. If it is empty, nothing is changed.
	Confirm string `json:"confirm,omitempty"`
	// Identity is as in Init. It is needed only if encrypted backups are newer than the surviving disks.
	Identity []byte `json:"identity,omitempty"`
	// IgnoreBackups recovers from a disk even if the backups are newer, or might be.
	IgnoreBackups bool `json:"ignore_backups,omitempty"`
}

// Plan describes a recovery.
type Plan struct {
	// Loss says which writes may be lost, and Steps says what will happen. Both consist of full sentences.
	Loss     string   `json:"loss"`
	Steps    string   `json:"steps"`
	Warnings []string `json:"warnings,omitempty"`
	// Token confirms this plan. It stops being valid when a peer restarts or its data changes.
	Token string `json:"token"`
	// Accepted is set if the request confirmed the plan.
	Accepted *Accepted `json:"accepted,omitempty"`
}

// Error is the body of a response to a request that failed.
type Error struct {
	Kind    ErrorKind `json:"kind"`
	Message string    `json:"message"` // what happened, why, and what to do next
}

func (e *Error) Error() string { return e.Message }

// ErrorKind tells a program how to react to an Error.
type ErrorKind string

// The kinds of errors.
const (
	// Invalid means that the request is malformed.
	Invalid ErrorKind = "invalid"
	// Denied means that the request needs the credentials of a user with the root role.
	Denied ErrorKind = "denied"
	// Elsewhere means that this member cannot check credentials, but one that has data can.
	Elsewhere ErrorKind = "elsewhere"
	// NotYet means that the same request may succeed shortly, for example once all peers have started.
	NotYet ErrorKind = "not-yet"
	// NotNeeded means that a cluster with a leader exists already.
	NotNeeded ErrorKind = "not-needed"
	// Rejected means that the request is unsafe or impossible until a person changes something.
	Rejected ErrorKind = "rejected"
)
