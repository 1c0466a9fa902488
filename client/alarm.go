package client

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/kv"
)

// Alarms returns the active alarms of all members. It is a linearizable read. An alarm of the type
// [kv.AlarmDataMismatch] is reported with the type [kv.AlarmCorrupt], as in etcd.
func (c *Client) Alarms(ctx context.Context) ([]kv.Alarm, error) {
	return c.alarm(ctx, readOnly, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
}

// ClearAlarm clears an alarm that the method Alarms has returned. The alarm is raised again if its
// cause still exists. cleared is false if the alarm was not active.
func (c *Client) ClearAlarm(ctx context.Context, a kv.Alarm) (cleared bool, err error) {
	c.preferQuorum(ctx)
	alarms, err := c.alarm(ctx, neverRetry, &pb.AlarmRequest{
		Action: pb.AlarmRequest_DEACTIVATE, MemberID: uint64(a.Member), Alarm: pb.AlarmType(a.Type),
	})
	return len(alarms) > 0, err
}

func (c *Client) alarm(ctx context.Context, again retryPolicy, req *pb.AlarmRequest) ([]kv.Alarm, error) {
	resp, err := call(ctx, c, again, unary(pb.NewMaintenanceClient, pb.MaintenanceClient.Alarm, req))
	if err != nil {
		return nil, err
	}
	alarms := make([]kv.Alarm, len(resp.Alarms))
	for i, a := range resp.Alarms {
		alarms[i] = kv.Alarm{Member: kv.MemberID(a.MemberID), Type: kv.AlarmType(a.Alarm)}
	}
	return alarms, nil
}
