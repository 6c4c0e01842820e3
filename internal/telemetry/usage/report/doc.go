// Package report holds the flags and the output formatting shared by `etcdctl du` and `etcdutl du`.
package report
