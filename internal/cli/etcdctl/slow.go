package etcdctl

import (
	"context"

	"github.com/spf13/cobra"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/traffic/report"
)

func slowCommand(c *ctl) *cobra.Command {
	var cluster bool
	rows := 20
	cmd := operationsCommand(c, "slow", "Shows recent slow requests", "slow", &cluster,
		func(ctx context.Context, o keelsonv1.OperationsClient, _ string) (*keelsonv1.SlowResponse, error) {
			return o.Slow(ctx, &keelsonv1.SlowRequest{Limit: int32(max(rows, 1))})
		}, func(all []*keelsonv1.SlowResponse) error {
			return c.out.print(slowResult{all, c.width()})
		})
	cmd.Long = `Shows recent requests that took longer than the member's
--warning-unary-request-duration, newest first. Each member keeps the last 256
in memory. The time of each request is broken down into:

  disk sync  writing and syncing this member's raft log
  raft       waiting for a leader, for other members or for earlier entries
  applying   applying the write and the rest of its batch
  reading    finding and reading the keys
  sending    sending a large response, as fast as the client reads it`
	cmd.Flags().BoolVar(&cluster, "cluster", false, "use the client URLs of all members")
	cmd.Flags().IntVarP(&rows, "rows", "n", 20, "number of requests to show per member")
	return cmd
}

type slowResult struct {
	members []*keelsonv1.SlowResponse
	width   int
}

func (a slowResult) value() any                                { return a.members }
func (a slowResult) calls() []report.Call                      { return report.Calls(a.members) }
func (a slowResult) simple(w *simpleWriter)                    { w.printf("%s", report.SlowText(a.calls(), a.width)) }
func (a slowResult) table() (header []string, rows [][]string) { return report.SlowTable(a.calls()) }

func (a slowResult) fields(w *fieldsWriter) {
	for _, call := range a.calls() {
		w.field("UnixMilliseconds", call.UnixMs)
		w.field("TookMicroseconds", call.TookUs)
		w.field("SyncingMicroseconds", call.SyncingUs)
		w.field("RaftMicroseconds", call.RaftUs)
		w.field("ApplyingMicroseconds", call.ApplyingUs)
		w.field("ReadingMicroseconds", call.ReadingUs)
		w.field("SendingMicroseconds", call.SendingUs)
		w.quoted("Member", call.Member)
		w.quoted("Client", call.Client)
		w.quoted("Request", call.Request)
		w.field("Keys", call.Keys)
		w.field("RequestBytes", call.RequestBytes)
		w.field("ResponseBytes", call.ResponseBytes)
		w.blank()
	}
}
