// Package control defines the requests that `etcdctl cluster` sends to a member that runs with --peers.
//
// They are plain HTTP on the client URLs rather than gRPC, for two reasons. A member that cannot serve must close
// gRPC connections, so that clients move on to another endpoint. And logging in takes a quorum, which is exactly what
// is missing when these commands are needed.
//
// Every request is a POST. Credentials are a client certificate or HTTP basic authentication. A response with status
// 200 has the JSON form of the request's result, and any other response has the JSON form of an Error. A member
// without --peers serves only SurveyPath, and otherwise responds with 404 and no such body.
package control
