// Package telemetry groups the packages that observe a member: logs, metrics and traces (observability), the recent
// history for the console's plots (timeseries), the load by client and key (traffic), the space by key
// prefix (usage), and the verdict on a whole cluster (diagnosis).
//
// The packages in this directory may import base.
package telemetry
