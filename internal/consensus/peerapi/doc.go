// Package peerapi implements the requests between members other than raft messages: the member list,
// versions, data hashes, and the requests that only the leader can serve (lease renewals, lease
// TTLs and promotions). NewHandler serves them on the peer port, and Client sends them. Paths,
// statuses, headers, texts and encodings match etcd 3.7, because the other member may be etcd.
//
//	GET  /version                  versions of this member
//	GET  /members                  this member's view of the member list
//	POST /members/promote/<id>     make a learner a voter (id in decimal)
//	GET  /members/hashkv           hash of the key space at a revision
//	POST /leases                   renew a lease (protobuf)
//	POST /leases/internal          remaining time of a lease (protobuf)
//	POST /keelson/v1/renewals      renew many leases (Keelson only, see renewals.go and upgrade.go)
//	GET  /downgrade/enabled        whether a downgrade is in progress
//
// Keelson's own endpoints for records and digests are served separately, behind a Verifier, which
// checks that the caller is a current member.
//
// Errors from package errs were returned by the other member and are final. After any other error the
// next URL may be tried. Redirects are errors, because members never send them.
//
// Request bodies are limited to 64 KiB. Responses are limited to 100 MiB for the keys of a lease, 1 MiB
// for the member list and 64 KiB otherwise. Memory is allocated only as bytes arrive. The context limits
// the duration of a client's call; on the serving side, Local must enforce its own time limits.
//
// The package does not handle /raft (see package rafthttp), dialing, TLS, the choice of URLs or
// retries, and it leaves the content of responses to Local. Only Verifier starts goroutines, one for
// each URL that it calls back.
package peerapi
