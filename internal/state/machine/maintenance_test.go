package machine

import (
	"bytes"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// setAlarm raises or clears an alarm, and returns whether this changed anything.
func (m *testMachine) setAlarm(a kv.Alarm, raised bool) (changed bool) {
	m.Helper()
	result := m.apply(EncodeAlarm(nil, a, raised))
	c, ok := result.(*bool)
	if !ok {
		m.Fatalf("alarm: got result %v, want a *bool", result)
	}
	return *c
}

// A NOSPACE alarm rejects commands that add data, but not those that free space.
func TestNoSpaceAlarm(t *testing.T) {
	m := newTestMachine(t)
	m.put("a", "1")
	m.mustApply(EncodeGrant(nil, 7, time.Second))
	a := kv.Alarm{Member: 3, Type: kv.AlarmNoSpace}
	wantEqual(t, "first raise changes the alarm", m.setAlarm(a, true), true)
	wantEqual(t, "second raise changes the alarm", m.setAlarm(a, true), false)
	m.restart()
	wantEqual(t, "alarms after a restart", m.Alarms(), []kv.Alarm{a})

	nested := kv.Op{Kind: kv.OpTxn, Txn: &kv.Txn{Success: []kv.Op{putOf("b")}}}
	for name, command := range map[string][]byte{
		"put": encodeOps(putOf("a")), "put in a branch that does not run": EncodeTxn(nil, &kv.Txn{Failure: []kv.Op{nested}}),
		"grant": EncodeGrant(nil, 8, time.Second), "upload": EncodePiece(nil, Piece{Total: 2}, []byte("x")),
	} {
		wantError(t, name, m.apply(command), kv.ErrNoSpace)
	}
	for _, command := range [][]byte{encodeOps(deleteOf("a", "")), EncodeKeepAlive(nil, 7), EncodeCompact(nil, 3), EncodeRevoke(nil, 7)} {
		m.mustApply(command)
	}
	wantEqual(t, "clearing the alarm of another member changes it", m.setAlarm(kv.Alarm{Member: 4, Type: kv.AlarmNoSpace}, false), false)
	wantEqual(t, "clearing the alarm changes it", m.setAlarm(a, false), true)
	m.put("a", "2")
}

// A CORRUPT alarm rejects all changes of keys and leases, and suspends expiry.
func TestCorruptAlarm(t *testing.T) {
	m := newTestMachine(t)
	m.put("a", "1")
	m.mustApply(EncodeGrant(nil, 7, time.Millisecond))
	m.setAlarm(kv.Alarm{Type: kv.AlarmCorrupt}, true)
	for name, command := range map[string][]byte{
		"put": encodeOps(putOf("a")), "delete": encodeOps(deleteOf("a", "")),
		"grant": EncodeGrant(nil, 8, time.Second), "compact": EncodeCompact(nil, 2), "revoke": EncodeRevoke(nil, 7),
	} {
		wantError(t, name, m.apply(command), kv.ErrCorrupt)
	}
	m.time = 1000
	leases, _, _ := m.Expired(1000, 10)
	wantEqual(t, "expired leases", leases, nil)
	wantEqual(t, "next deadline", m.NextDeadline(), math.MaxInt64)
	m.mustApply(EncodeExpire(nil, 1, []ExpiredLease{{ID: 7}}, nil))
	wantEqual(t, "lease exists after an expire command", m.HasLease(7), true)

	m.setAlarm(kv.Alarm{Type: kv.AlarmCorrupt}, false)
	leases, _, _ = m.Expired(1000, 10)
	wantEqual(t, "expired leases after the alarm was cleared", leases, []ExpiredLease{{ID: 7}})
}

func TestMaintenanceCommandsAreHashed(t *testing.T) {
	wantDistinctHashes(t, func() *testMachine { return newTestMachine(t) }, map[string][]byte{
		"alarm of member 1": EncodeAlarm(nil, kv.Alarm{Member: 1, Type: 1}, true), "alarm of member 2": EncodeAlarm(nil, kv.Alarm{Member: 2, Type: 1}, true),
		"alarm of another type": EncodeAlarm(nil, kv.Alarm{Member: 1, Type: 2}, true), "no alarm": EncodeAlarm(nil, kv.Alarm{Member: 1}, true),
		"downgrade": EncodeDowngrade(nil, "3.6.0"),
	})
}

// TestOldSnapshots converts a snapshot to older format versions, and restores it.
func TestOldSnapshots(t *testing.T) {
	for _, version := range []byte{2, 3, 4} {
		m := newTestMachine(t)
		m.put("a", "1")
		data := snapshotOf(t, m.Machine)
		data[len(snapshotMagic)] = version
		// The config section ends with alarms, downgrade, initial size and autopilot
		// settings. Version 3 had an empty string, alarms and downgrade there, and version 2
		// only the empty string.
		configEnd := []byte{0, 0, 1, 1, 0, 0xe0, 0xa7, 0x12, 1, tagHistory}
		at := bytes.Index(data, configEnd)
		if version < 4 {
			data = slices.Replace(data, at, at+len(configEnd)-1, make([]byte, 1+2*(version-2))...)
		}
		// The auth section precedes the keys. Versions 3 and 4 had no access tokens, and
		// version 2 had no auth section.
		section := append([]byte{tagAuth}, appendBytes(nil, auth.NewLoginTokens().Append(auth.New().Append(nil)))...)
		oldSection := []byte{tagAuth, 5, 0, 1, 0, 0, 0}
		if version < 3 {
			oldSection = nil
		}
		at = bytes.LastIndex(data, section)
		data = slices.Replace(data, at, at+len(section), oldSection...)

		old := New(Options{})
		defer old.Close()
		if err := old.Restore(bytes.NewReader(data)); err != nil {
			t.Fatalf("restore of version %d: %v", version, err)
		}
		_, hash := old.Hash()
		wantEqual(t, "restored hash", hash, m.hash())
		wantEqual(t, "restored settings", old.Settings(), DefaultSettings())
	}
}

func TestMismatchAlarmAllowsWrites(t *testing.T) {
	m := newTestMachine(t)
	m.mustApply(EncodeAlarm(nil, kv.Alarm{Member: 1, Type: kv.AlarmDataMismatch}, true))
	wantError(t, "put", m.apply(encodeOps(putOf("a"))), nil)
}
