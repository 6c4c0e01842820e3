// Package timeseries keeps a member's recent history in memory for the console's plots.
//
// A Recorder receives a Sample of the member's counters every five seconds. For each series it keeps
// one value per five seconds for the last hour and one per minute for the last day, about 300 kB in
// total. It also keeps the latest changes to the leader, the alarms and the connections to other
// members. Nothing is written to disk, so the history is lost on restart.
//
// The package has no goroutines.
package timeseries
