// Package timeline maps times to revisions, so that users can ask for the state as of, say, ten
// minutes ago. It records the store's revision every ten seconds and keeps a day of history.
//
// Each member keeps its own Timeline, in memory and in its checkpoints. The package starts no
// goroutines.
package timeline
