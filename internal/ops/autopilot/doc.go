// Package autopilot manages the membership of a cluster from a list of peers, which is the flag --peers. ADR 12
// explains the design and why it is safe, and docs/operate/autopilot.md describes it for operators.
//
// A Pilot lives as long as the process, and starts and stops the member. Once a second it asks every peer for its
// status, and acts on the responses, which are called a survey. That read-only request is the whole protocol. No peer
// ever tells another what to do: it publishes what it wants, and whoever is responsible sees that in its next survey.
// Every step can therefore be interrupted and repeated.
//
// # Decisions
//
// These are functions of the survey and of how long its facts have been true. They do no I/O.
//
//	survey.go    what a peer publishes, and which member runs at which address
//	lead.go      the leader's next change of the membership
//	follow.go    which cluster an empty peer joins, and when a member stops or gives up its files
//	assess.go    whether a new cluster may be created when there is no leader, and from what
//
// # Actions
//
//	host.go      the configuration, and what a Pilot needs from the process
//	pilot.go     the loop, which starts and stops the member
//	steer.go     carries out the decisions about an existing cluster
//	found.go     creates a cluster: empty, from a backup, from a snapshot or from a surviving disk
//	disk.go      inspects the data directory, sets files aside and installs new ones
//	backups.go   watches the backup repository for signs of life
//	peers.go     the request between peers
//	commands.go  the requests of `etcdctl cluster`
//	describe.go  the state of the peers, for `etcdctl cluster` and for surveys
//
// # Files
//
//	<data-dir>/member/autopilot        whether the cluster has opened, and what it replaced, as JSON
//	<data-dir>/member.founding/        the first member of a new cluster, while it is being built
//	<data-dir>/member.before-<time>/   files that were set aside
//	<data-dir>/member.upload           a snapshot that is being received, encrypted with a temporary key
package autopilot
