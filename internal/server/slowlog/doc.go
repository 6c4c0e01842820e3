// Package slowlog logs requests that were slow or that failed when they were applied, and traces the steps of slow
// requests. Messages and fields match etcd's, because people and alerts search for them. They never contain values.
//
// The package starts no goroutines.
package slowlog
