// Package console is the web console: its pages, and the JSON that they ask for.
//
//	browser --POST /api/NAME--> Console --gRPC, as the signed-in user--> members
//
// A Console is an http.Handler with two hosts. `etcdctl console` gives it a Remote, which reaches the
// members by their client URLs. A member gives it the Cluster of package hosted. Either way the
// console has no rights of its own: the members check each call as they do for any client.
//
// console.go checks where a request comes from, sessions.go who sent it. api.go has the table of all
// paths. The pages are ES modules below web/, without a build step; each file of web/pages/ is one
// page. docs/operate/console.md describes the use and the rules of access.
//
// Bounds: 256 sessions, 200 rows of a tree in one answer, 32 requests at work and 64 event streams.
// Beyond that, or beyond half of it for one user, a request is refused and the page repeats it.
// Goroutines end with their request.
package console
