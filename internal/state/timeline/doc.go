// Package timeline remembers which revision the store had at which time, for a day and every ten
// seconds. So people can ask for the state of ten minutes ago.
//
// Each member keeps its own Timeline, in memory and in its checkpoints. A Timeline has no goroutine.
package timeline
