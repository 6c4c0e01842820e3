package etcdctl

import (
	"context"

	"github.com/spf13/cobra"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func alarmCommand(c *ctl) *cobra.Command {
	list := c.bareCommand("list", "Lists all alarms", "alarm list command accepts no arguments",
		func(ctx context.Context, client *clientv3.Client) error {
			resp, err := client.AlarmList(ctx)
			return c.show(alarmResult{resp}, err)
		})
	disarm := c.bareCommand("disarm", "Disarms all alarms", "alarm disarm command accepts no arguments",
		func(ctx context.Context, client *clientv3.Client) error {
			// The zero value means all alarms.
			resp, err := client.AlarmDisarm(ctx, &clientv3.AlarmMember{})
			return c.show(alarmResult{resp}, err)
		})
	return group("alarm <subcommand>", "Alarm related commands", list, disarm)
}

type alarmResult struct{ resp *clientv3.AlarmResponse }

func (a alarmResult) value() any { return (*pb.AlarmResponse)(a.resp) }

func (a alarmResult) simple(w *simpleWriter) {
	for _, alarm := range a.resp.Alarms {
		w.printf("memberID:%d alarm:%s\n", alarm.MemberID, alarm.Alarm)
	}
}

func (a alarmResult) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	for _, alarm := range a.resp.Alarms {
		w.id("MemberID", alarm.MemberID)
		w.field("AlarmType", alarm.Alarm)
		w.blank()
	}
}

// alarmName returns the name that `endpoint health` prints for an alarm.
func alarmName(t pb.AlarmType) string {
	switch t {
	case pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT:
		return t.String()
	}
	return "UNKNOWN"
}
