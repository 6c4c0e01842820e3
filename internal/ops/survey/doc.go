// Package survey collects the reports of all members on behalf of a client, so that one reachable member is enough to
// diagnose a cluster. It gathers facts only; package diagnosis draws the conclusions.
//
// A survey needs neither a quorum nor a disk, and takes at most two seconds. It reaches clients through
// keelson.v1.Operations, and through control.SurveyPath when the member serves no gRPC or cannot issue a token.
//
// The files are:
//
//	survey.go   making a survey, and sharing it among concurrent callers
//	peer.go     the endpoint on the peer port, its client, and the classification of failures
//	clients.go  who may see a survey, and how much of it
package survey
