package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/kv"
)

// Alarm lists, raises or clears alarms.
func (s *maintenanceServer) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if s.caps.Alarms == nil {
		return nil, rpctypes.ErrGRPCNotCapable
	}
	asked := kv.Alarm{Member: kv.MemberID(r.MemberID), Type: kv.AlarmType(r.Alarm)}
	resp := new(pb.AlarmResponse)
	switch r.Action {
	case pb.AlarmRequest_GET:
		// As in etcd, the response must include all earlier changes of alarms. The linearizable
		// read of the members ensures this.
		if _, err := s.readMembers(ctx, logCall); err != nil {
			return nil, toStatus(err)
		}
		for _, a := range s.caps.Alarms.Alarms() {
			if asked.Type == kv.AlarmAny || int32(asked.Type) == int32(fromAlarm(a).Alarm) {
				resp.Alarms = append(resp.Alarms, fromAlarm(a))
			}
		}
	case pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE:
		if asked.Type < 0 {
			return nil, rpctypes.ErrGRPCNotCapable
		}
		raised := r.Action == pb.AlarmRequest_ACTIVATE
		changed, err := withLeader(ctx, s.API, policyByHeaders(ctx, likeEtcd), logCall, func(ctx context.Context) (bool, error) {
			return s.caps.Alarms.SetAlarm(ctx, asked, raised)
		})
		if asked.Type == kv.AlarmCorrupt && !raised && err == nil {
			var too bool // clients see AlarmDataMismatch as CORRUPT too, so clear both alarms
			too, err = s.caps.Alarms.SetAlarm(ctx, kv.Alarm{Member: asked.Member, Type: kv.AlarmDataMismatch}, false)
			changed = changed || too
		}
		if err != nil {
			return nil, toStatus(err)
		}
		if changed || raised && asked.Type != kv.AlarmAny {
			resp.Alarms = []*pb.AlarmMember{fromAlarm(asked)}
		}
	}
	resp.Header = s.header(s.currentHeader(), false)
	return resp, nil
}

func fromAlarm(a kv.Alarm) *pb.AlarmMember {
	if a.Type == kv.AlarmDataMismatch {
		a.Type = kv.AlarmCorrupt
	}
	return &pb.AlarmMember{MemberID: uint64(a.Member), Alarm: pb.AlarmType(a.Type)}
}

func (a *API) alarmTexts() (texts []string) {
	if a.caps.Alarms != nil {
		for _, alarm := range a.caps.Alarms.Alarms() {
			texts = append(texts, fromAlarm(alarm).String())
		}
	}
	return texts
}
