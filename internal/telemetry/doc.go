// Package telemetry groups the packages that observe a member: logs, metrics and traces (obs), the recent
// history for the console's plots (series), the load by client and key (traffic), and the space by key
// prefix (usage).
//
// The packages in this directory may import base.
package telemetry
