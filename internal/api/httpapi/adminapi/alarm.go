package adminapi

import (
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// clearAlarm searches the active alarms instead of the members, because an alarm outlives the removal of its member.
func (a *api) clearAlarm(ctx context.Context, which *wire.Alarm) (out wire.ClearedAlarm, err error) {
	alarms, err := supported(a.caps.Alarms)
	if err != nil {
		return out, err
	}
	active := alarms.Alarms()
	at := slices.IndexFunc(active, func(x kv.Alarm) bool { return x.Member.String() == which.Member && x.Type.String() == which.Type })
	if at >= 0 {
		out.Cleared, err = alarms.SetAlarm(ctx, active[at], false)
	}
	return out, err
}
