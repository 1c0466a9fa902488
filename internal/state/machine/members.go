package machine

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

// MemberOp is the type of a [MemberChange]. Do not change the numbers: the Raft log contains them.
type MemberOp uint8

// The types of member changes.
const (
	// AddMember adds a member with a new ID.
	AddMember MemberOp = iota + 1
	// PromoteMember makes a learner a voter.
	//
	// If an operator has demoted the member, the promotion must set Member.Demoted as a
	// confirmation. Otherwise a delayed automatic promotion could undo the operator's decision.
	PromoteMember
	// RemoveMember removes a member. It uses only the field Member.ID. A new member can
	// never have the ID of a removed one.
	RemoveMember
	// UpdateMember replaces the name, supported feature level, program version and addresses of a
	// member. Empty fields mean no change. UpdateMember does not change the voters, so it does not
	// need a Raft configuration change: it can be an ordinary log entry.
	UpdateMember

	// The following types need [Level3].

	// DemoteMember turns the voter Member.ID into a learner. Member.Demoted is true if an operator
	// has requested the demotion.
	DemoteMember
	// PlaceMember sets the fields Zone and NeverVote of the member Member.ID. It does not change
	// the voters, so it can be an ordinary log entry instead of a Raft configuration change.
	PlaceMember
	// RemoveAbsentMember is like RemoveMember, but marks the removal as automatic, not requested by
	// an operator; see [Machine.RemovalOf].
	RemoveAbsentMember
)

// MemberChange is one change of the member table. Members send it to each other as
// JSON, so its field names cannot change.
type MemberChange struct {
	Op     MemberOp
	Member kv.Member
}

// Limits on the member table.
const (
	maxMembers     = 1 << 10
	maxMemberBytes = 64 << 10 // encoded size of one member
)

// EncodeMembers encodes membership changes as the context of a Raft ConfChange.
// [Machine.ApplyMembers] applies either all of them or none.
//
// In this format, brackets mark optional parts, and each list starts with its length:
//
//	context = list of changes, [flags (1 byte), [caller], [author]]    see caller.go and author.go
//	change  = operation (1 byte), member
//	member  = flags (1 byte), ID (8 bytes, little endian), name, list of peer addresses, list of client addresses,
//	          [feature level, version], [zone]
func EncodeMembers(dst []byte, changes ...MemberChange) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(changes)))
	for i := range changes {
		c := &changes[i]
		dst = appendMember(append(dst, byte(c.Op)), &c.Member)
	}
	return dst
}

// EncodeUpdateMember encodes one command that updates all given members; see [UpdateMember]. The
// command is a normal log entry, not a Raft configuration change.
func EncodeUpdateMember(dst []byte, members ...kv.Member) []byte {
	changes := make([]MemberChange, len(members))
	for i, m := range members {
		changes[i] = MemberChange{Op: UpdateMember, Member: m}
	}
	return EncodeMembers(append(dst, byte(kindMembers), 0), changes...)
}

// EncodePlaceMember encodes a command that sets a member's zone and whether it may vote; see
// [PlaceMember]. The command is a normal log entry, not a Raft configuration change.
func EncodePlaceMember(dst []byte, id kv.MemberID, zone string, neverVote bool) []byte {
	dst = append(dst, byte(kindMembers), 0)
	return EncodeMembers(dst, MemberChange{Op: PlaceMember, Member: kv.Member{ID: id, Zone: zone, NeverVote: neverVote}})
}

// Level returns the feature level that every member must support in order to decode the change.
func (c *MemberChange) Level() uint32 {
	m := &c.Member
	hasLevel3Field := m.Zone != "" || m.NeverVote || m.Demoted
	if c.Op > UpdateMember || hasLevel3Field {
		return Level3
	}
	return 1
}

// Flag bits in the first byte of an encoded member. The flags after memberHasVersion need [Level3].
const (
	memberIsLearner = 1 << iota
	memberHasVersion
	memberHasZone
	memberNeverVotes
	memberIsDemoted
	memberNewer // the first unknown bit
)

func appendMember(dst []byte, m *kv.Member) []byte {
	bits := boolByte(m.Learner) | memberHasZone*boolByte(m.Zone != "") | memberNeverVotes*boolByte(m.NeverVote) |
		memberIsDemoted*boolByte(m.Demoted)
	hasVersion := m.Level != 0 || m.Version != ""
	if hasVersion {
		bits |= memberHasVersion
	}
	dst = append(dst, bits)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(m.ID))
	dst = appendBytes(dst, m.Name)
	for _, addrs := range [...][]string{m.PeerAddrs, m.ClientAddrs} {
		dst = binary.AppendUvarint(dst, uint64(len(addrs)))
		for _, addr := range addrs {
			dst = appendBytes(dst, addr)
		}
	}
	if hasVersion {
		dst = appendBytes(binary.AppendUvarint(dst, uint64(m.Level)), m.Version)
	}
	if m.Zone != "" {
		dst = appendBytes(dst, m.Zone)
	}
	return dst
}

func (d *decoder) memberChanges() []MemberChange {
	var changes []MemberChange
	for n := d.count(13); n > 0 && d.err == nil; n-- {
		c := MemberChange{Op: MemberOp(d.byte())}
		if c.Op < AddMember || c.Op > RemoveAbsentMember {
			d.fail(errUnknown)
		}
		c.Member = d.member()
		changes = append(changes, c)
	}
	return changes
}

func (d *decoder) member() kv.Member {
	bits := d.byte()
	if bits >= memberNewer {
		d.fail(errUnknown)
	}
	m := kv.Member{Learner: bits&memberIsLearner != 0, NeverVote: bits&memberNeverVotes != 0, Demoted: bits&memberIsDemoted != 0}
	if id := d.take(8); id != nil {
		m.ID = kv.MemberID(binary.LittleEndian.Uint64(id))
	}
	m.Name = string(d.bytes())
	for _, addrs := range [...]*[]string{&m.PeerAddrs, &m.ClientAddrs} {
		for n := d.count(1); n > 0 && d.err == nil; n-- {
			*addrs = append(*addrs, string(d.bytes()))
		}
	}
	if bits&memberHasVersion != 0 {
		m.Level = uint32(d.atMost(math.MaxUint32, errRange))
		m.Version = string(d.bytes())
	}
	if bits&memberHasZone != 0 {
		m.Zone = string(d.bytes())
	}
	return m
}

// DecodeMemberChanges is the inverse of [EncodeMembers]. It returns nil if context is invalid.
func DecodeMemberChanges(context []byte) []MemberChange {
	d := decoder{data: context}
	if changes := d.memberChanges(); d.err == nil {
		return changes
	}
	return nil
}

func (m *Machine) runUpdateMember(d *decoder) any {
	changes := d.memberChanges()
	if d.end() != nil {
		return nil
	}
	c := *m.config.Load()
	if err := c.membership.apply(changes, c.settings.Level, true); err != nil {
		return err
	}
	m.auditMembers(changes, &m.config.Load().membership, &c.membership)
	m.setMembersAndSettings(&c)
	return m.headerResult()
}

// ApplyMembers applies a configuration change of Raft. context was encoded by
// [EncodeMembers]; it is empty if Raft itself proposed the change.
//
// The result is a *kv.Header or an error. After an error, the caller must not change
// Raft's configuration either. ApplyMembers panics in the same cases as
// [Machine.Apply].
func (m *Machine) ApplyMembers(at Position, context []byte) any {
	m.advance(at)
	defer m.publish()
	h := m.header()
	if len(context) == 0 {
		return &h
	}
	d := decoder{data: context}
	changes := d.memberChanges()
	m.access.caller = auth.Subject{}
	var denied error
	var flags byte
	if len(d.data) > 0 {
		flags = d.byte()
		if flags == 0 || flags&^byte(callerFlags|flagAuthor) != 0 {
			d.fail(errUnknown)
		}
	}
	m.recorder.setAuthor(&d, flags)
	if flags&callerFlags != 0 {
		denied = m.authorizeCommand(&d, kindMembers, flags)
	}
	if d.end() != nil {
		m.panicCommandError([]byte{byte(kindMembers)}, d.err)
	}
	c := *m.config.Load()
	if err := cmp.Or(denied, c.membership.apply(changes, c.settings.Level, false)); err != nil {
		m.applied.hash.mix(uint64(kindMembers), uint64(kv.CodeOf(err))+1)
		return err
	}
	m.auditMembers(changes, &m.config.Load().membership, &c.membership)
	m.setMembersAndSettings(&c)
	return &h
}

// Cluster returns the cluster ID. It is 0 before Bootstrap or Restore.
func (m *Machine) Cluster() kv.ClusterID { return m.config.Load().cluster }

// Members returns the members, sorted by ID.
func (m *Machine) Members() []kv.Member { return cloneMembers(m.config.Load().members) }

// RemovedIDs returns the IDs of all members that were removed.
func (m *Machine) RemovedIDs() []kv.MemberID { return slices.Clone(m.config.Load().removed) }

// Removed reports whether the member with this ID was removed.
func (m *Machine) Removed(id kv.MemberID) bool {
	_, removed := slices.BinarySearch(m.config.Load().removed, id)
	return removed
}
