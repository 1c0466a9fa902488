package machine

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

func testSchedule() kv.StoredBackupSchedule {
	s := kv.StoredBackupSchedule{BackupSchedule: kv.DefaultBackupSchedule(), Marker: "m"}
	s.Destination, s.Recipients = "/mnt/backups", []string{"age1a", "age1b"}
	return s
}

func encodeSchedule(change func(*kv.StoredBackupSchedule)) []byte {
	s := testSchedule()
	change(&s)
	return EncodeBackupSchedule(nil, &s)
}

func TestBackupScheduleLifeCycle(t *testing.T) {
	want := testSchedule()
	m := newTestMachine(t)
	wantError(t, "at level 1", m.apply(EncodeBackupSchedule(nil, &want)), kv.ErrLevelTooLow)
	hash := m.hash()
	m.PauseBackups()
	m.publish()
	wantEqual(t, "hash after a pause without a schedule", m.hash(), hash)

	m.atLevel3().mustApply(EncodeBackupSchedule(nil, &want))
	wantError(t, "change of an old version", m.apply(EncodeBackupSchedule(nil, &want)), errScheduleChanged)
	m.restart()
	want.Version = 1
	wantEqual(t, "after a restart", m.BackupSchedule(), want)

	m.Bootstrap(2, m.Members())
	m.restart()
	want.Paused = true
	wantEqual(t, "after a restore", m.BackupSchedule(), want)
	m.mustApply(EncodeBackupSchedule(nil, &want))
	want.Version, want.Paused = 2, false
	wantEqual(t, "after the confirmation", m.BackupSchedule(), want)

	want.Destination = ""
	m.mustApply(EncodeBackupSchedule(nil, &want))
	m.restart()
	wantEqual(t, "after the removal", m.BackupSchedule(), kv.StoredBackupSchedule{Version: 3})
}

func TestBackupScheduleNeedsRoot(t *testing.T) {
	m := newAuthMachine(t).atLevel3()
	for _, role := range []string{kv.ClusterRole, kv.BackupRole, kv.AuthAdminRole} {
		m.mustChangeAuth(auth.Change{Op: auth.AddRole, Role: role}, auth.Change{Op: auth.GrantRole, Name: "u", Role: role})
	}
	command := EncodeBackupSchedule(nil, new(testSchedule()))
	wantError(t, "other roles", m.apply(m.asUser("u", command)), kv.ErrPermissionDenied)
	wantError(t, "root", m.apply(m.asUser("root", command)), nil)
}

func TestBackupScheduleLimits(t *testing.T) {
	type schedule = kv.StoredBackupSchedule
	m, long := newTestMachine(t).atLevel3(), strings.Repeat("x", kv.MaxBackupText)
	for name, change := range map[string]func(*schedule){
		"destination": func(s *schedule) { s.Destination = long + "x" },
		"marker":      func(s *schedule) { s.Marker = long + "x" },
		"recipient":   func(s *schedule) { s.Recipients[0] = long + "x" },
		"recipients":  func(s *schedule) { s.Recipients = make([]string, kv.MaxBackupRecipients+1) },
		"interval":    func(s *schedule) { s.Interval = 0 },
	} {
		wantCode(t, name, m.apply(encodeSchedule(change)), kv.InvalidArgument)
	}
	wantError(t, "daily", m.apply(encodeSchedule(func(s *schedule) { s.KeepDaily = kv.MaxBackupsKept + 1 })), errRange)
	m.mustApply(encodeSchedule(func(s *schedule) {
		for s.Destination, s.Marker, s.Recipients = long, long, nil; len(s.Recipients) < kv.MaxBackupRecipients; {
			s.Recipients = append(s.Recipients, long)
		}
	}))
	m.restart()
	wantEqual(t, "recipients of the largest schedule", len(m.BackupSchedule().Recipients), kv.MaxBackupRecipients)
}

func TestBackupScheduleChangesHash(t *testing.T) {
	type schedule = kv.StoredBackupSchedule
	wantDistinctHashes(t, func() *testMachine { return newTestMachine(t).atLevel3() }, map[string][]byte{
		"unchanged":   encodeSchedule(func(*schedule) {}),
		"destination": encodeSchedule(func(s *schedule) { s.Destination = "/other" }),
		"recipients":  encodeSchedule(func(s *schedule) { s.Recipients = nil }),
		"retention":   encodeSchedule(func(s *schedule) { s.KeepForever = true }),
	})
}
