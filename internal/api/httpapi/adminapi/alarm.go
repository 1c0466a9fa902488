package adminapi

import (
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// clearAlarm clears an active alarm. The alarm's member need not be in the member list, because
// alarms stay active after their member was removed.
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
