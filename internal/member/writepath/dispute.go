package writepath

import (
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/kv"
)

// isDisputed reports whether the voters have different data, and no majority has decided whose data
// is wrong.
func (p *Path) isDisputed() bool {
	return slices.Contains(p.host.Machine.Alarms(), consistency.NoMajorityAlarm()) && !p.knowsWrongMember()
}

// knowsWrongMember reports whether a [kv.AlarmDataMismatch] is active. Such an alarm identifies a
// member whose data differs from the majority's data.
func (p *Path) knowsWrongMember() bool {
	return slices.ContainsFunc(p.host.Machine.Alarms(), func(a kv.Alarm) bool { return a.Type == kv.AlarmDataMismatch })
}

// CheckUndisputed returns an error while the data of the voters differs and no majority has the
// same data. Only requests that return stored data make this check. Other requests still work, so
// that an operator can examine the cluster.
func (p *Path) CheckUndisputed() error {
	if p.isDisputed() {
		return kv.WithNextStep(kv.ErrCorrupt, "no majority of the voters has the same data; start the voters that are down")
	}
	return nil
}

// ErrDisputedData is the error of [Path.CheckCopyable].
var ErrDisputedData = errors.New("the data of this member may be wrong, so it copies it to no other member; " +
	"start the voters that are down")

// CheckCopyable returns an error if this member must send no snapshot, because its data may be
// wrong. foundNoMajority is the result of its own comparison, for which there may be no alarm.
func (p *Path) CheckCopyable(foundNoMajority bool) error {
	disputedWithoutAlarm := foundNoMajority && !p.knowsWrongMember()
	if p.Differs() || p.isDisputed() || disputedWithoutAlarm {
		return ErrDisputedData
	}
	return nil
}
