// Package diagnosis turns what the members of a cluster report into one verdict with advice. `etcdctl cluster status`,
// the console and /readyz?verbose all use it, so they cannot disagree. ADR 15 explains the design.
//
// A survey (keelsonv1.SurveyResponse) holds the facts. Any member can make one by asking the others over the peer
// network. Gather improves on that from a client, and is the only function here that does I/O. Diagnose applies the
// rules to a survey:
//
//	diagnosis.go   the result, and the order of the rules
//	members.go     who leads, and the state of each member
//	reach.go       rules for a missing leader and for missing members
//	space.go       rules for the quota and the alarms
//	reported.go    rules for the problems that members report about themselves
//	autopilot.go   rules for clusters that use --peers
//	facts.go       the lines about space, backups, certificates and the generation
//	gather.go      collecting a survey from a client
//
// Advice follows three principles. The first step is one that destroys nothing, if there is such a step. A step that
// does destroy something says so. The removal of a member is suggested only on the word of the leader, because a member
// that the client cannot reach may be perfectly healthy.
//
// Names and texts in a survey come from other machines. Diagnose escapes them, so its texts are safe to print, and
// quotes them in commands.
package diagnosis
