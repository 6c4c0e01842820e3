// Package timeline maps times to revisions, so that users can ask for the state as of, say, ten
// minutes ago. It records the store's revision five times a second and keeps a day of history. In a busy
// store, the points that are older than ten minutes are thinned to one per ten seconds.
//
// Each member keeps its own Timeline, in memory and in its checkpoints. The package starts no
// goroutines.
package timeline
