package machine

import (
	"fmt"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// A feature level is a generation of commands and formats. Each member record contains the level of
// the member's program. The feature level of the cluster (the cluster level) is a replicated
// setting, which rises only if all members support the new level. A member does not propose a
// command that needs a higher level. So members can be upgraded one at a time, and downgraded until
// the cluster level rises.
//
// The branches of this package for the levels below ServingLevel exist for stored data: old log
// entries must give the same state and hash as they did. Members of 0.8.0 also apply such entries.

// ServingLevel is the lowest feature level at which a member serves clients. A cluster with a lower
// level raises itself to it. The previous release must support it, so that an upgrade can be
// undone.
const ServingLevel = Level5

// ProgramLevel is the highest feature level that this program supports. All commands and formats
// that one release introduces share one level. When you add a command, enter its level in
// kindLevels.
const ProgramLevel = Level5

// Level5 is feature level 5. From this level on, a put can contain [kv.Op.Expires]. Snapshots keep
// format version 8.
const Level5 = 5

// Level4 is feature level 4. A cluster at this level writes snapshots in format version 8.
const Level4 = 4

// Level3 is feature level 3. A cluster at this level writes snapshots in format version 7.
const Level3 = 3

// kindLevels maps each kind of command to the feature level that the cluster needs for such a
// command. 0 means an unknown kind.
var kindLevels = [256]uint8{
	kindPut:         1,
	kindTxn:         1,
	kindUploadTxn:   1,
	kindUploadPiece: 1,
	kindGrant:       1,
	kindKeepAlive:   1,
	kindRevoke:      1,
	kindCompact:     1,
	kindExpire:      1,
	kindSettings:    1,
	kindMembers:     1,
	kindAlarm:       1,
	kindDowngrade:   1,
	kindAuth:        1,
	kindLoginToken:  1,
	kindAccessToken: 1,

	kindHistory: HistoryLevel,
	kindPurge:   HistoryLevel,

	kindTokenLimits:    Level3,
	kindQuota:          Level3,
	kindSchema:         Level3,
	kindMachineToken:   Level3,
	kindBackupSchedule: Level3,

	kindRetireKeys:     Level4,
	kindSecretKeys:     Level4,
	kindAuditNote:      Level4,
	kindTrust:          Level4,
	kindExternalLogin:  Level4,
	kindExternalLogout: Level4,
}

// LevelError reports that a Concord executable is too old for the feature level of the cluster.
type LevelError struct{ Cluster, Program uint32 }

func (e *LevelError) Error() string {
	return fmt.Sprintf("the cluster has feature level %d, but this program supports at most level %d; "+
		"use the concord version of the other members", e.Cluster, e.Program)
}

// Unwrap returns [kv.ErrUnsupported].
func (e *LevelError) Unwrap() error { return kv.ErrUnsupported }

// ClusterLevel returns the cluster level.
func (m *Machine) ClusterLevel() uint32 { return m.config.Load().settings.Level }

// SetInitialLevel raises the feature level in the initial state of a new cluster. Call it before
// [Machine.Bootstrap].
func (m *Machine) SetInitialLevel(level uint32) {
	c := *m.config.Load()
	c.settings.Level = max(c.settings.Level, level)
	m.setConfig(&c)
}

// MembersBelow returns the members whose entries show a program without the given feature level. It
// omits members that have never started.
func (m *Machine) MembersBelow(level uint32) []kv.Member {
	return slices.DeleteFunc(m.Members(), func(member kv.Member) bool {
		neverStarted := member.Level == 0 && member.Name == ""
		return member.Level >= level || neverStarted
	})
}

// EncodeMemberLevels encodes a command that sets the feature level in the entries of the members.
func EncodeMemberLevels(dst []byte, members []kv.Member, level uint32) []byte {
	updates := make([]kv.Member, len(members))
	for i, m := range members {
		updates[i] = kv.Member{ID: m.ID, Level: level, Version: m.Version}
	}
	return EncodeUpdateMember(dst, updates...)
}

// EncodeRaise encodes a command that raises the cluster level.
func (m *Machine) EncodeRaise(dst []byte, level uint32) []byte {
	c := SettingsChange{Level: &level}
	voters := len(slices.DeleteFunc(m.Members(), func(member kv.Member) bool { return member.Learner }))
	reaches3 := m.ClusterLevel() < Level3 && level >= Level3
	odd := (voters - 1) | 1 // rounded down to an odd number
	// Raise the target number of voters if the cluster already has more. The autopilot would
	// otherwise demote the extra voters once the cluster reaches feature level 3, although an
	// operator has promoted them.
	if reaches3 && m.Settings().Voters == 0 && odd > m.VoterTarget() {
		c.Voters = &odd
	}
	return EncodeSettings(dst, c)
}

// RaiseOffline raises a restored state to [ServingLevel]; see [Machine.ApplyOffline].
func (m *Machine) RaiseOffline() error {
	if m.ClusterLevel() >= ServingLevel {
		return nil
	}
	if outdated := m.MembersBelow(ServingLevel); len(outdated) > 0 {
		if err := m.ApplyOffline(EncodeMemberLevels(nil, outdated, ServingLevel)); err != nil {
			return err
		}
	}
	return m.ApplyOffline(EncodeSettings(nil, SettingsChange{Level: new(uint32(ServingLevel))}))
}

// requireLevel returns [kv.ErrLevelTooLow] if the cluster's feature level is below level. The
// argument feature names the requested feature in the error message.
func (m *Machine) requireLevel(level uint32, feature string) error {
	return requireLevel(m.ClusterLevel(), level, feature)
}

func requireLevel(has, level uint32, feature string) error {
	if has < level {
		return kv.Errorf(kv.FailedPrecondition, "%s needs feature level %d, but the cluster has level %d: %w",
			feature, level, has, kv.ErrLevelTooLow)
	}
	return nil
}

// CheckProposable returns an error unless the cluster's feature level guarantees that all members
// support the command. Call it before each proposal: a committed command that a member does not
// support stops that member.
func (m *Machine) CheckProposable(command []byte) error {
	needs, level := m.kindLevels[command[0]], m.ClusterLevel()
	if needs != 0 && uint32(needs) <= level {
		return nil
	}
	return kv.Errorf(kv.FailedPrecondition,
		"not all members support this command (%s, kind %d): it needs cluster level %d, but the cluster has level %d; nothing was done; "+
			"upgrade all members to the same version: %w",
		KindName(command), command[0], needs, level, kv.ErrUnsupported)
}

// LowestMemberLevel returns the feature level of the member that supports the fewest features. This
// is the highest level that the whole cluster can use.
func (m *Machine) LowestMemberLevel() uint32 { return m.config.Load().membership.lowestLevel() }

// lowestLevel returns the highest feature level that all members support, which is the minimum of
// their levels. It ignores members that have never started. This is safe, because a member can
// start only if it supports the cluster's level.
func (s *membership) lowestLevel() uint32 {
	lowest := uint32(0)
	for i := range s.members {
		m := &s.members[i]
		neverStarted := m.Level == 0 && m.Name == ""
		if neverStarted {
			continue
		}
		if l := max(m.Level, 1); lowest == 0 || l < lowest {
			lowest = l
		}
	}
	return max(lowest, 1)
}

func checkLevel(m *kv.Member, level uint32) error {
	if m.Level != 0 && m.Level < level {
		return kv.Errorf(kv.Unsupported, "member %q: %w", m.Name, &LevelError{Cluster: level, Program: m.Level})
	}
	return nil
}
