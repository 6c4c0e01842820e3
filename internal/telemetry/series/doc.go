// Package series keeps the recent past of one member in memory, for the plots of the console.
//
// A Recorder gets a Sample of the member's counters every five seconds. It keeps one value of each
// series for every five seconds of the last hour, and for every minute of the last day: some 300 kB.
// It also keeps the last changes of the leader, of alarms and of connections to other members.
// Nothing is written to disk, so a restart empties it.
//
// The package has no goroutines.
package series
