// Package console implements the web console: its pages and the JSON API behind them.
//
//	browser --POST /api/NAME--> Console --gRPC, as the signed-in user--> members
//
// A Console is an http.Handler that runs in one of two places. In `etcdctl console` it uses a Remote,
// which reaches the members at their client URLs. Inside a member it uses the Cluster from package
// hosted. Either way the console has no permissions of its own: members authorize each call as they
// would for any other client.
//
// console.go checks a request's origin, sessions.go identifies its user, and api.go lists the routes.
// The pages are ES modules in web/ and need no build step; each file in web/pages/ is one page. See
// docs/operate/console.md for usage and the access rules.
//
// A Console allows 256 sessions, and returns at most 200 tree rows per response. Inside a member, each
// request reserves memory in the account of its connection (memory.go), and waits if there is none. All
// goroutines end with the request that started them, except for the one with which a Remote reads the
// metrics of etcd members (scraper.go).
package console
