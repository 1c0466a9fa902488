package machine

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// The format of the maintenance commands:
//
//	alarm     = raised (1 byte) member (8 bytes, little endian) type
//	downgrade = version

// maxAlarms limits the number of alarms, because clients can raise alarms for any member ID.
const maxAlarms = 1 << 10

const maxVersionBytes = 64

// maintenance contains the active alarms and the target version of a downgrade. It is
// immutable; a change replaces it.
type maintenance struct {
	alarms    []kv.Alarm // sorted by type and member
	downgrade string     // empty if no downgrade is in progress
}

func compareAlarms(a, b kv.Alarm) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Member, b.Member))
}

// EncodeAlarm encodes a command that raises or clears an alarm. Applying the command yields an
// error, or a *bool that reports whether the alarm changed.
func EncodeAlarm(dst []byte, a kv.Alarm, raised bool) []byte {
	dst = append(dst, byte(kindAlarm), 0, boolByte(raised))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(a.Member))
	return binary.AppendUvarint(dst, uint64(a.Type))
}

// EncodeDowngrade encodes a command that starts a downgrade to an etcd version, or
// cancels it if version is empty.
func EncodeDowngrade(dst []byte, version string) []byte {
	return appendBytes(append(dst, byte(kindDowngrade), 0), version)
}

func (m *Machine) runDowngrade(d *decoder) any {
	c := *m.config.Load()
	c.downgrade = string(d.bytes())
	if n := len(c.downgrade); n > maxVersionBytes {
		d.reject(kv.Errorf(kv.InvalidArgument, "downgrade version is too long: %d bytes, at most %d are allowed", n, maxVersionBytes))
	}
	if d.end() != nil {
		return nil
	}
	m.applied.hash.mix(uint64(kindDowngrade), hashBytes([]byte(c.downgrade)))
	m.setConfig(&c)
	return m.headerResult()
}

func (m *Machine) runAlarm(d *decoder) any {
	raised, id := d.byte() == 1, d.take(8)
	t := kv.AlarmType(d.atMost(math.MaxInt32, errRange))
	if d.end() != nil {
		return nil
	}
	a := kv.Alarm{Member: kv.MemberID(binary.LittleEndian.Uint64(id)), Type: t}
	c := *m.config.Load()
	changed, err := c.setAlarm(a, raised)
	if err != nil {
		return err
	}
	if changed {
		m.applied.hash.mix(uint64(a.Member), uint64(a.Type)<<1|uint64(boolByte(raised)))
		m.auditAlarm(a, raised)
		m.setConfig(&c)
	}
	return &changed
}

func (m *maintenance) setAlarm(a kv.Alarm, raised bool) (changed bool, err error) {
	i, found := slices.BinarySearchFunc(m.alarms, a, compareAlarms)
	switch {
	case a.Type == kv.AlarmAny || found == raised:
		return false, nil
	case !raised:
		m.alarms = slices.Delete(slices.Clone(m.alarms), i, i+1)
		return true, nil
	case len(m.alarms) >= maxAlarms:
		return false, kv.Errorf(kv.ResourceExhausted, "too many alarms: at most %d can be raised; clear some first", maxAlarms)
	}
	m.alarms = slices.Insert(slices.Clone(m.alarms), i, a)
	return true, nil
}

func (m *maintenance) isRaised(t kv.AlarmType) bool {
	return slices.ContainsFunc(m.alarms, func(a kv.Alarm) bool { return a.Type == t })
}

func (m *Machine) hasAlarms() bool { return len(m.config.Load().alarms) > 0 }

// alarmError returns an error if an active alarm blocks the current command. The alarm
// NOSPACE blocks only commands that add data.
func (m *Machine) alarmError(addsData bool) error {
	c := m.config.Load()
	switch {
	case len(c.alarms) == 0:
		return nil
	case c.isRaised(kv.AlarmCorrupt):
		return kv.ErrCorrupt
	case addsData && c.isRaised(kv.AlarmNoSpace):
		return kv.ErrNoSpace
	}
	return nil
}

// hasPut reports whether t contains a put. As in etcd, this includes the branch that will not run.
func hasPut(t *kv.Txn) bool {
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			op := &ops[i]
			if op.Kind == kv.OpPut {
				return true
			}
			if op.Kind == kv.OpTxn && hasPut(op.Txn) {
				return true
			}
		}
	}
	return false
}

// expirySuspended reports whether the alarm CORRUPT is active. Leases and keys then do not expire.
func (m *Machine) expirySuspended() bool { return m.config.Load().isRaised(kv.AlarmCorrupt) }

// ClearMismatchAlarms clears the alarms that report different data on different members. A recovery
// calls it, because the operator has chosen to keep the data of this member. The alarms would
// otherwise stay forever, because no other member remains for a comparison.
func (m *Machine) ClearMismatchAlarms() {
	c := *m.config.Load()
	c.alarms = slices.DeleteFunc(slices.Clone(c.alarms), func(a kv.Alarm) bool {
		return a.Type == kv.AlarmDataMismatch || a.Type == kv.AlarmCorrupt
	})
	m.setConfig(&c)
}

// Alarms returns the alarms, sorted by type and member.
func (m *Machine) Alarms() []kv.Alarm { return slices.Clone(m.config.Load().alarms) }

// Downgrade returns the version to which the cluster is being downgraded, or "".
func (m *Machine) Downgrade() string { return m.config.Load().downgrade }

func (m *maintenance) write(s *sectionWriter) {
	s.uint(uint64(len(m.alarms)))
	for _, a := range m.alarms {
		s.uint(uint64(a.Type))
		s.uint(uint64(a.Member))
	}
	s.string(m.downgrade)
}

func (m *maintenance) read(s *sectionReader) {
	s.repeat(maxAlarms, func() {
		m.alarms = append(m.alarms, kv.Alarm{Type: kv.AlarmType(s.atMost(math.MaxInt32)), Member: kv.MemberID(s.uint())})
	})
	m.downgrade = string(s.bytes(maxVersionBytes))
	if !slices.IsSortedFunc(m.alarms, compareAlarms) {
		s.failf("alarms are not sorted")
	}
}
