package machine

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// auditRecord contains an action, its target and its details.
type auditRecord [3]string

// wantAudit empties the feed, and checks its administrative events.
func (m *testMachine) wantAudit(what string, want ...auditRecord) {
	m.Helper()
	var got []auditRecord
	m.takeEvents(func(e *Event) {
		if e.Series == Admin {
			c := DecodeAdmin(e.Admin)
			got = append(got, auditRecord{c.Action, c.Target, c.Details})
		}
	})
	wantEqual(m.TB, "audit of "+what, got, want)
}

func TestDescribeRange(t *testing.T) {
	for _, c := range []struct{ key, end, want string }{
		{"a", "", `key "a"`},
		{"", "\x00", "all keys"},
		{"\x00", "\x00", "all keys"},
		{"a/", "a0", `prefix "a/"`},
		{"a", "\x00", `keys from "a"`},
		{"a", "c", `keys from "a" to "c"`},
	} {
		wantEqual(t, "description", DescribeRange([]byte(c.key), []byte(c.end)), c.want)
	}
}

func TestAuditOfMembers(t *testing.T) {
	m := newTestMachine(t).withHistory()
	m.mustChange(MemberChange{AddMember, kv.Member{ID: 2, Name: "two", PeerAddrs: []string{"h2:1"}, Learner: true}})
	m.wantAudit("a new member", auditRecord{"member add", "two", `ID 2, peer addresses ["h2:1"]`})
	m.mustApply(EncodePlaceMember(nil, 2, "east", true))
	m.wantAudit("a new zone", auditRecord{"member update", "two", `ID 2, zone "east", never vote true`})
	m.mustApply(EncodePlaceMember(nil, 2, "east", true))
	m.wantAudit("the same zone")
	m.mustChange(MemberChange{RemoveMember, kv.Member{ID: 2}})
	m.wantAudit("a removal", auditRecord{"member remove", "two", "ID 2"})
}

func TestAuditOfHistorySettings(t *testing.T) {
	m := newTestMachine(t).withHistory()
	for size, text := range map[int64]string{1<<20 + 1: "1048577 bytes", 3 << 20: "3MiB", 1 << 50: "1024TiB"} {
		command := historyChangeOf(kv.HistoryChange{MaxAge: new(48 * time.Hour), MaxBytes: &size})
		m.mustApply(command)
		wantEqual(t, "maximum size", m.History().MaxBytes, size)
		m.wantAudit("a new size", auditRecord{"history change", "", "max age 2d, max size " + text})
		m.mustApply(command)
		m.wantAudit("the same size")
	}
}

func TestAuditOfAccessTokens(t *testing.T) {
	m := newTestMachine(t).withHistory()
	m.mustApply(EncodeBootstrapAuth(nil, accessTokenID(1)))
	m.wantAudit("the first token", auditRecord{"token create", "root", `role "root"`}, auditRecord{"auth enable"})
	m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(2), Name: "app", Roles: []string{kv.RootName}})
	m.wantAudit("the second token", auditRecord{"token create", "app", `role "root"`})
}

func TestAuditOfBackupSchedule(t *testing.T) {
	m := newTestMachine(t).withHistory()
	s := testSchedule()
	s.Interval = time.Hour
	s.KeepForever = true
	m.mustApply(EncodeBackupSchedule(nil, &s))
	m.wantAudit("a new schedule", auditRecord{"backup schedule", s.Destination, "interval 1h, keep forever, encrypted for age1a age1b"})

	m.PauseBackups()
	s = m.BackupSchedule()
	s.Recipients = nil
	m.mustApply(EncodeBackupSchedule(nil, &s))
	m.wantAudit("a paused schedule", auditRecord{"backup confirm", s.Destination, "interval 1h, keep forever, not encrypted"})
}
