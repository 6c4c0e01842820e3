// Package rafthttp exchanges raft messages and snapshots with other members. It uses etcd 3.7's peer
// protocol, so members of Keelson and etcd can form one cluster. docs/internals/flow-peer.md shows the
// connections, queues and frames.
//
// # Guarantees
//
//   - Send never blocks. Messages of one stream arrive in order or not at all. Lost ones are
//     reported with Raft.Unreachable.
//   - Each queue is limited in messages and bytes. A silent peer is disconnected after five
//     seconds.
//   - If only one of two members can connect to the other, messages still flow both ways.
//   - A received message is checked before raft gets it: receiver, sender, type, and order of
//     entries. Memory grows with the received bytes, and is limited for all connections together.
//   - No answer makes an etcd member exit wrongly: there is no 403, a 410 only for removed members,
//     and always a valid version header.
//   - Stop waits for all goroutines of the package.
//
// # Not here
//
// The list of members, the meaning of messages, the content of snapshots, certificates, the HTTP
// server, and the other paths of the peer port (package peerapi).
//
// # Goroutines
//
// For each peer two stream readers, two stream writers and two probers, and up to four posters
// while there are messages for the pipeline. Handlers run on goroutines of the HTTP server. A
// snapshot is written on its own goroutine and sent on the caller's.
//
// # Ownership
//
// Messages given to Send are read later and must not change. Messages given to Raft belong to it.
package rafthttp
