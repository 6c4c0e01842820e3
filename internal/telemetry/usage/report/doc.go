// Package report has what `etcdctl du` and `etcdutl du` have in common: flags, and the text of an
// answer.
package report
