// Package rafthttp exchanges raft messages and snapshots with other members. It uses etcd 3.7's peer
// protocol, so members of Keelson and etcd can form one cluster. docs/internals/flow-peer.md shows the
// connections, queues and frames.
//
// # Guarantees
//
//   - Send and Flush never block. Messages of one stream arrive in order or not at all. Lost ones are
//     reported with Raft.Unreachable.
//   - Each queue has a message limit and a byte limit. A silent peer is disconnected after five
//     seconds.
//   - If only one of two members can connect to the other, messages still flow both ways.
//   - A received message is checked before raft gets it: receiver, sender, type, and order of
//     entries. Memory is allocated only as bytes arrive, and is limited across all connections.
//   - No response makes an etcd member exit by mistake: 403 is never sent, 410 goes only to removed
//     members, and the version header is always valid.
//   - Stop waits for all goroutines of the package.
//
// # Out of scope
//
// Other packages own the member list, the meaning of messages, the content of snapshots, certificates,
// the HTTP server, and the other paths of the peer port (see package peerapi).
//
// # Goroutines
//
// Each peer has two stream readers with a pump each (pump.go), two stream writers and two probers. Small batches of
// messages are written by the caller of Flush, without waking the stream's writer. There are up to four posters
// while there are messages for the pipeline, and one goroutine for each stream that is being replaced
// after a change of the TLS files (renew.go). Handlers run on goroutines of the HTTP server. A
// snapshot is written on its own goroutine and sent on the caller's.
//
// # Ownership
//
// Messages given to Send are read later and must not change. Messages given to Raft belong to it.
package rafthttp
