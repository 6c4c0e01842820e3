// Package report has what `etcdctl top`, `etcdctl slow` and the console have in common: the sum of
// the members' answers, the rules that say what is unusual about a row, and the tables as text.
package report
