package machine

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Settings are the replicated settings of a cluster.
type Settings struct {
	// LeaderReads lets the leader serve linearizable reads without contacting other
	// members, while it has a leader lease. Default: false.
	LeaderReads bool
	// Retention is how long history is retained. Default: 10 minutes.
	Retention time.Duration
	// HistoryBytes limits the size of the retained old revisions, in bytes. The effective limit is
	// max(HistoryBytes, total size of the current data). Default: 256 MiB.
	HistoryBytes int64
	// Autopilot lets the leader promote, replace and remove members automatically. Default: true.
	Autopilot bool
	// Voters is the odd number of voters that the autopilot tries to reach. The default is the
	// cluster's initial size, rounded down to an odd number, but at least 3. Below feature level 3,
	// the default is at most 5. See [Machine.VoterTarget].
	Voters int
	// DeadAfter is how long a member must be unreachable before the autopilot
	// replaces it. Default: 5 minutes.
	DeadAfter time.Duration
	// Level is the feature level of the cluster. All members support it, and it never decreases.
	// Default: 1.
	Level uint32
	// RemoveAfter is how long a learner must be unreachable before the autopilot removes it.
	// 0 means [DefaultRemoveAfter]. It needs [Level3].
	RemoveAfter time.Duration
	// LeaderZone is the zone in which the autopilot keeps the leader, or empty. It needs [Level3].
	LeaderZone string
	// ProtectLeases restricts who may revoke a lease that has no keys; see [kv.LeaseRules.Protect].
	// It requires the feature level [Level3].
	ProtectLeases bool
}

// DefaultRemoveAfter is the default of [Settings.RemoveAfter]. It is longer than a weekend, so that
// an operator can notice an unreachable member before the autopilot removes it.
const DefaultRemoveAfter = 72 * time.Hour

// DefaultSettings returns the settings of a new cluster.
func DefaultSettings() Settings {
	return Settings{
		Retention: 10 * time.Minute, HistoryBytes: 256 << 20,
		Autopilot: true, DeadAfter: 5 * time.Minute, Level: 1,
	}
}

// SettingsChange contains new settings. A nil field means no change. Durations are
// rounded up to milliseconds.
type SettingsChange struct {
	LeaderReads  *bool
	Retention    *time.Duration
	HistoryBytes *int64
	Autopilot    *bool
	Voters       *int
	DeadAfter    *time.Duration
	// Level is the requested feature level of the cluster. If a member does not support it, the
	// cluster uses the highest level that all members support.
	Level *uint32
	// These fields need [Level3].
	RemoveAfter   *time.Duration
	LeaderZone    *string
	ProtectLeases *bool
}

// Bits in a command that changes settings. Each set bit means that the command contains this
// setting.
const (
	settingLeaderReads = 1 << iota
	settingRetention
	settingHistoryBytes
	settingRemoved // a setting that no longer exists
	settingAutopilot
	settingVoters
	settingDeadAfter
	settingLevel
	settingRemoveAfter
	settingLeaderZone
	settingProtectLeases
	settingNewer // the first unknown bit
)

// MaxVoters is the maximum of [Settings.Voters].
const MaxVoters = 99

var errInvalidVoters = kv.Errorf(kv.InvalidArgument, "invalid number of voters: must be odd and at most %d", MaxVoters)

// EncodeSettings encodes a command that changes settings.
func EncodeSettings(dst []byte, c SettingsChange) []byte {
	bits := uint64(0)
	for i, set := range [...]bool{c.LeaderReads != nil, c.Retention != nil, c.HistoryBytes != nil, false,
		c.Autopilot != nil, c.Voters != nil, c.DeadAfter != nil, c.Level != nil, c.RemoveAfter != nil, c.LeaderZone != nil,
		c.ProtectLeases != nil} {
		if set {
			bits |= 1 << i // in the order of settingLeaderReads to settingProtectLeases
		}
	}
	dst = binary.AppendUvarint(append(dst, byte(kindSettings), 0), bits)
	if c.LeaderReads != nil {
		dst = append(dst, boolByte(*c.LeaderReads))
	}
	if c.Retention != nil {
		dst = binary.AppendUvarint(dst, milliseconds(*c.Retention))
	}
	if c.HistoryBytes != nil {
		dst = binary.AppendUvarint(dst, uint64(*c.HistoryBytes))
	}
	if c.Autopilot != nil {
		dst = append(dst, boolByte(*c.Autopilot))
	}
	if c.Voters != nil {
		dst = binary.AppendUvarint(dst, uint64(*c.Voters))
	}
	if c.DeadAfter != nil {
		dst = binary.AppendUvarint(dst, milliseconds(*c.DeadAfter))
	}
	if c.Level != nil {
		dst = binary.AppendUvarint(dst, uint64(*c.Level))
	}
	if c.RemoveAfter != nil {
		dst = binary.AppendUvarint(dst, milliseconds(*c.RemoveAfter))
	}
	if c.LeaderZone != nil {
		dst = appendBytes(dst, *c.LeaderZone)
	}
	if c.ProtectLeases != nil {
		dst = append(dst, boolByte(*c.ProtectLeases))
	}
	return dst
}

// settings decodes a change and applies it to s.
func (d *decoder) settings(s *Settings) {
	bits := d.uint()
	if bits&settingRemoved != 0 || bits >= settingNewer {
		d.fail(errUnknown)
	}
	if bits&(settingRemoveAfter|settingLeaderZone|settingProtectLeases) != 0 && s.Level < Level3 {
		d.reject(kv.ErrLevelTooLow)
	}
	if bits&settingLeaderReads != 0 {
		s.LeaderReads = d.byte() == 1
	}
	if bits&settingRetention != 0 {
		s.Retention = d.ttl()
	}
	if bits&settingHistoryBytes != 0 {
		s.HistoryBytes = d.atMost(math.MaxInt64, errNegative)
	}
	if bits&settingAutopilot != 0 {
		s.Autopilot = d.byte() == 1
	}
	if bits&settingVoters != 0 {
		s.Voters = int(d.atMost(MaxVoters, errInvalidVoters))
		if s.Voters%2 == 0 && s.Voters != 0 {
			d.reject(errInvalidVoters)
		}
	}
	if bits&settingDeadAfter != 0 {
		s.DeadAfter = d.ttl()
	}
	if bits&settingLevel != 0 {
		s.Level = uint32(d.atMost(math.MaxUint32, errRange))
	}
	if bits&settingRemoveAfter != 0 {
		s.RemoveAfter = d.ttl()
	}
	if bits&settingLeaderZone != 0 {
		s.LeaderZone = string(d.bytes())
		if len(s.LeaderZone) > kv.MaxZoneBytes {
			d.reject(errRange)
		}
	}
	if bits&settingProtectLeases != 0 {
		s.ProtectLeases = d.byte() == 1
	}
}

func (m *Machine) runSettings(d *decoder) any {
	c := *m.config.Load()
	level := c.settings.Level
	d.settings(&c.settings)
	if d.end() != nil {
		return nil
	}
	// The cluster's feature level never decreases. It can rise only to a level that all members
	// support, because any other member would have to stop.
	c.settings.Level = max(level, min(c.settings.Level, c.membership.lowestLevel()))
	if c.settings.Level > m.options.ProgramLevel {
		panic(&LevelError{Cluster: c.settings.Level, Program: m.options.ProgramLevel})
	}
	m.auditSettings(m.Settings(), c.settings)
	m.setMembersAndSettings(&c)
	return m.headerResult()
}

func (m *Machine) setMembersAndSettings(c *config) {
	m.setConfig(c)
	c.settings.hash(&m.applied.hash)
	c.membership.hash(&m.applied.hash)
}

func (s *Settings) hash(h *runningHash) {
	h.mix(uint64(boolByte(s.LeaderReads)), 0)
	h.bytes(nil) // a removed setting
	h.mix(uint64(s.Retention), uint64(s.HistoryBytes))
	// Hash newer settings only if they differ from their defaults. As long as nobody changes them,
	// members of older releases then compute the same hash.
	d := DefaultSettings()
	defaultAutopilot := s.Autopilot == d.Autopilot && s.Voters == d.Voters && s.DeadAfter == d.DeadAfter
	if !defaultAutopilot || s.Level != d.Level {
		h.mix(uint64(s.Voters)<<1|uint64(boolByte(s.Autopilot)), uint64(s.DeadAfter))
		h.mix(uint64(s.Level), uint64(kindSettings))
	}
	if s.RemoveAfter != 0 || s.LeaderZone != "" {
		h.mix(uint64(s.RemoveAfter), hashBytes([]byte(s.LeaderZone)))
	}
	if s.ProtectLeases {
		h.mix(settingProtectLeases, uint64(kindSettings))
	}
}

// Settings returns the current settings.
func (m *Machine) Settings() Settings { return m.config.Load().settings }

// VoterTarget returns the number of voters that the autopilot tries to reach; see
// [Settings.Voters].
func (m *Machine) VoterTarget() int {
	c := m.config.Load()
	switch {
	case c.settings.Voters != 0:
		return c.settings.Voters
	case c.initialSize >= 7 && c.settings.Level >= Level3:
		// The cluster was created with at least 7 members, so aim for that many voters, rounded
		// down to an odd number. The usual target of 5 would make the autopilot demote the extra
		// voters.
		return (c.initialSize - 1) | 1 // the largest odd number up to initialSize
	case c.initialSize >= 5:
		return 5
	}
	return 3
}
