// Package consensus groups the packages that keep the members in agreement: the raft driver (replica),
// etcd's peer protocol (rafthttp), the other requests between members (peerapi), linearizable reads
// (readindex), leader tracking (leader), the queue on disk for forwarded proposals (spool), and the choice
// of the first members (bootstrap).
//
// The packages in this directory may import base, config, telemetry, storage and state.
package consensus
