// Package timeseries keeps a member's recent history for the console's plots.
//
// A Recorder receives a Sample of the member's counters every five seconds. For each series it keeps one value per
// five seconds for the last hour, one per minute for the last day, and one per 15 minutes for the last week, about
// 300 kB in total. It also keeps the latest starts of the member, and changes to the leader, the alarms and the
// connections to other members. A File carries all of that across a restart.
//
// The package has no goroutines.
package timeseries
