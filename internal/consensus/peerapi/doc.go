// Package peerapi has the requests between members other than raft messages: the list of members,
// their versions, the hash of their data, and requests that only the leader can answer (lease
// renewals, remaining times, promotions). NewHandler serves them on the peer port, Client sends
// them. Paths, statuses, headers, texts and encodings are those of etcd 3.7, because the other
// member may be etcd.
//
//	GET  /version                  versions of this member
//	GET  /members                  the members as this one knows them
//	POST /members/promote/<id>     make a learner a voter (id in decimal)
//	GET  /members/hashkv           hash of the key space at a revision
//	POST /leases                   renew a lease (protobuf)
//	POST /leases/internal          remaining time of a lease (protobuf)
//	POST /keelson/v1/renewals      renew many leases (Keelson only, see renewals.go)
//	GET  /downgrade/enabled        whether a downgrade is in progress
//
// Keelson's own endpoints for records and digests are served separately, behind a Verifier, which
// checks that the caller is a current member.
//
// Errors of package errs are answers of the other member, and final. After any other error the next
// URL may be tried. Redirects are errors, because members send none.
//
// Request bodies are limited to 64 KiB, answers to the limit stated at each call (100 MiB for the
// keys of a lease, 1 MiB for members, 64 KiB for the others). Memory grows with the received bytes.
// The context limits the time of a call; Local has to limit that of a request.
//
// Not here: /raft (package rafthttp), the meaning of answers (Local), connections and TLS, the choice
// of URLs, and retries. Only Verifier starts goroutines, one for each URL that it calls back.
package peerapi
