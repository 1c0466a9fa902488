package machine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// maxAuditText is the maximum length of each text (action, target, details) in the history record
// of an administrative change.
const maxAuditText = 4 << 10

// audit records an administrative change in the history, on behalf of the current command's sender.
func (m *Machine) audit(action, target, details string) {
	r := &m.recorder
	if !r.enabled {
		return
	}
	m.addEvent(Admin)
	// The format is: Raft index, action, target, details.
	admin := binary.AppendUvarint(nil, uint64(m.applied.index))
	for _, text := range [...]string{action, target, details} {
		admin = appendBytes(admin, shorten(text, maxAuditText))
	}
	r.pending.events = appendBytes(r.pending.events, admin)
}

// DecodeAdmin decodes [Event.Admin].
func DecodeAdmin(data []byte) *kv.AdminChange {
	d := decoder{data: data}
	return &kv.AdminChange{Index: kv.Index(d.uint()), Action: string(d.bytes()), Target: string(d.bytes()), Details: string(d.bytes())}
}

// DescribeRange returns a readable text for a key range, such as `prefix "app/"` or `all keys`.
func DescribeRange(key, end []byte) string {
	fromFirstKey := len(key) == 0 || kv.FromKey(key)
	switch {
	case len(end) == 0:
		return fmt.Sprintf("key %q", key)
	case fromFirstKey && kv.FromKey(end):
		return "all keys"
	case bytes.Equal(end, kv.Prefix(key)):
		return fmt.Sprintf("prefix %q", key)
	case kv.FromKey(end):
		return fmt.Sprintf("keys from %q", key)
	}
	return fmt.Sprintf("keys from %q to %q", key, end)
}

func (m *Machine) auditAuth(c *auth.Change) {
	switch c.Op {
	case auth.Enable:
		m.audit("auth enable", "", "")
	case auth.Disable:
		m.audit("auth disable", "", "")
	case auth.AddUser:
		m.audit("user add", c.Name, "")
	case auth.DeleteUser:
		m.audit("user delete", c.Name, "")
	case auth.SetPassword:
		m.audit("user passwd", c.Name, "")
	case auth.GrantRole:
		m.audit("user grant", c.Name, fmt.Sprintf("role %q", c.Role))
	case auth.RevokeRole:
		m.audit("user revoke", c.Name, fmt.Sprintf("role %q", c.Role))
	case auth.AddRole:
		m.audit("role add", c.Role, "")
	case auth.DeleteRole:
		m.audit("role delete", c.Role, "")
	case auth.GrantPermission:
		m.audit("role grant", c.Role, c.Permission.Access.String()+" "+DescribeRange(c.Permission.Key, c.Permission.End))
	case auth.RevokePermission:
		m.audit("role revoke", c.Role, DescribeRange(c.Permission.Key, c.Permission.End))
	}
}

// auditToken records a change of the access token id. tables must contain the token.
func (m *Machine) auditToken(action string, tables *auth.Tables, id kv.TokenID) {
	if !m.recorder.enabled {
		return
	}
	t, _ := tables.AccessToken(id)
	var details []string
	for _, role := range t.Roles {
		details = append(details, fmt.Sprintf("role %q", role))
	}
	for _, p := range t.Permissions {
		details = append(details, p.Access.String()+" "+DescribeRange(p.Key, p.End))
	}
	if t.Expires != 0 {
		details = append(details, fmt.Sprintf("TTL %v", t.Expires.Sub(t.Created)))
	}
	m.audit(action, cmp.Or(t.Name, id.String()), strings.Join(details, ", "))
}

// auditMembers adds changes of the cluster's membership to the audit log. It omits changes that had
// no effect.
func (m *Machine) auditMembers(changes []MemberChange, before, after *membership) {
	for _, c := range changes {
		var old, now kv.Member
		if at, ok := before.find(c.Member.ID); ok {
			old = before.members[at]
		}
		if at, ok := after.find(c.Member.ID); ok {
			now = after.members[at]
		}
		if bytes.Equal(appendMember(nil, &old), appendMember(nil, &now)) {
			continue
		}
		details := "ID " + c.Member.ID.String()
		if c.Op == AddMember || c.Op == UpdateMember {
			details += fmt.Sprintf(", peer addresses %q", now.PeerAddrs)
		}
		if c.Op == UpdateMember {
			details += fmt.Sprintf(", client addresses %q, version %q", now.ClientAddrs, now.Version)
		}
		if c.Op == PlaceMember {
			details += fmt.Sprintf(", zone %q, never vote %v", now.Zone, now.NeverVote)
		}
		verb := [...]string{
			AddMember: "add", PromoteMember: "promote", RemoveMember: "remove", UpdateMember: "update",
			DemoteMember: "demote", PlaceMember: "update", RemoveAbsentMember: "remove",
		}[c.Op]
		m.audit("member "+verb, cmp.Or(now.Name, old.Name, c.Member.ID.String()), details)
	}
}

func (m *Machine) auditSettings(old, now Settings) {
	var details []string
	compare := func(name string, before, after any) {
		if before != after {
			details = append(details, fmt.Sprintf("%s from %v to %v", name, before, after))
		}
	}
	compare("leader reads", old.LeaderReads, now.LeaderReads)
	compare("retention", old.Retention, now.Retention)
	compare("retained bytes", old.HistoryBytes, now.HistoryBytes)
	compare("autopilot", old.Autopilot, now.Autopilot)
	compare("voters", old.Voters, now.Voters)
	compare("dead after", old.DeadAfter, now.DeadAfter)
	compare("cluster level", old.Level, now.Level)
	compare("remove after", cmp.Or(old.RemoveAfter, DefaultRemoveAfter), cmp.Or(now.RemoveAfter, DefaultRemoveAfter))
	compare("leader zone", strconv.Quote(old.LeaderZone), strconv.Quote(now.LeaderZone))
	compare("lease protection", old.ProtectLeases, now.ProtectLeases)
	if details != nil {
		m.audit("settings change", "", strings.Join(details, ", "))
	}
}

// auditCompaction adds a compaction to the audit log, unless it is one of the leader's automatic
// compactions.
func (m *Machine) auditCompaction(rev kv.Revision) {
	if !m.recorder.enabled {
		return
	}
	author := DecodeAuthor(append([]byte{0}, m.recorder.trailer...)) // 0 encodes an empty user name
	if author.Interface != kv.InterfaceCluster {
		m.audit("keys compact", "", fmt.Sprintf("up to revision %d", rev))
	}
}

func (m *Machine) auditAlarm(a kv.Alarm, raised bool) {
	action := "alarm clear"
	if raised {
		action = "alarm raise"
	}
	m.audit(action, a.Member.String(), a.Type.String())
}
