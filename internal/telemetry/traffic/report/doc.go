// Package report holds the code shared by `etcdctl top`, `etcdctl slow` and the console. It adds up the
// members' responses, points out unusual rows, and formats the tables as text.
package report
