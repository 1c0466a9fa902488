package replica

import (
	"encoding/binary"
	"fmt"
)

// healthKind is the kind of a message of the failure detector.
//
// Each voter exchanges one message per channel with each other member, twice per election timeout:
// a notice on Control, a ping on Append, and a probe on Bulk. Only the probe is larger than a
// packet, because a stalled Bulk channel delays no urgent messages. All three are encoded as a
// forwardMessage with the term 0, which older versions of Concord ignore. v is a uvarint.
//
//	notice  0 u64 | 1 u64 | condition u64 | applied index u64 | memory u64
//	probe   0 u64 | 2 u64 | 0 u64 | 0 u64 | number of reports u64 | report… | padding
//	ping    0 u64 | 3 u64 | 0 u64 | 0 u64 | 0 u64
//	report  member v | incarnation v | number v | age v ns | condition v | count v | count times: member v
type healthKind uint64

const (
	kindNotice healthKind = 1
	kindProbe  healthKind = 2
	kindPing   healthKind = 3
)

const (
	healthTerm  = 0 // no leader has this term
	unusedField = 0

	probeBytes      = 1600 // above the MTU of Ethernet
	jumboProbeBytes = 8900 // fits into one jumbo frame, because virtual switches check no MTU for offloaded segments
)

// isHealthMessage tells messages of the failure detector from forwarded commands. Both use the
// message kind wireForward, but the failure detector sets the term to 0.
func isHealthMessage(e envelope) bool { return e.readUint64() == healthTerm }

// readHealthKind consumes the header of a failure detector message, and returns the message's kind.
func (e *envelope) readHealthKind() healthKind {
	e.readUint64() // healthTerm
	return healthKind(e.readUint64())
}

// noticeMessage tells another member the health and the applied index of the sender. The message is
// small, so that it also arrives over a network path that loses large packets.
type noticeMessage struct {
	condition condition
	applied   uint64
	// memory is the size of the sender's state machine in bytes. A member that is paused for lack
	// of memory instead sends the largest size for which it has room. Older versions of Concord
	// send 0.
	memory uint64
}

func (m noticeMessage) encode() []byte {
	return startPayload(wireForward, 0, healthTerm, uint64(kindNotice), m.condition.encode(), m.applied, m.memory)
}

func decodeNotice(e envelope) noticeMessage {
	return noticeMessage{condition: decodeCondition(e.readUint64()), applied: e.readUint64(), memory: e.readUint64()}
}

// encodePing returns a ping. Its arrival shows that the channel for log entries is not blocked.
func encodePing() []byte {
	return startPayload(wireForward, 0, healthTerm, uint64(kindPing), unusedField, unusedField, unusedField)
}

// probeMessage is a large message that carries health reports. Its arrival proves that large
// packets from the sender reach this member.
type probeMessage struct {
	reports []report
	minSize int // the sender pads the message with zeros to this number of bytes
}

// encode serializes the message. Pass the current [Core.runTime], which is needed to compute the
// age of each health report.
func (m probeMessage) encode(now int64) []byte {
	b := startPayload(wireForward, m.minSize, healthTerm, uint64(kindProbe), unusedField, unusedField, uint64(len(m.reports)))
	for _, r := range m.reports {
		b = r.append(b, now)
	}
	return b[:max(m.minSize, len(b))]
}

// decodeProbe returns the health reports in a probe message. Pass the current [Core.runTime], which
// is needed to turn their ages into local timestamps.
func decodeProbe(e envelope, now int64) ([]report, error) {
	e.readUint64() // unusedField
	e.readUint64() // unusedField
	count := e.readUint64()
	return parseReports(e.variable, count, now)
}

// condition is what a member says about itself.
type condition struct {
	fault     Fault
	departure Departure
	// eligible means that the member could work as the leader: it has no fault, and has links to a
	// majority of the voters.
	eligible bool
	// busy means that a recent log write of the member was slow, or that the member is still
	// receiving a large message from the leader and accepts that as an [excuse].
	busy bool
	// room means that the member has the memory and disk space for more data. Older versions of
	// Concord never set this field.
	room bool
	// paused is State.Paused.
	paused bool
}

// These constants define how a [condition], the health of a member, is encoded in a uint64. Bits
// 0-7 hold condition.fault, bits 8-15 hold condition.departure, and bits 16-19 hold the boolean
// fields.
const (
	departureShift = 8

	eligibleBit = 1 << 16
	busyBit     = 1 << 17
	roomBit     = 1 << 18
	pausedBit   = 1 << 19
)

func (c condition) encode() uint64 {
	v := uint64(c.fault) | uint64(c.departure)<<departureShift
	if c.eligible {
		v |= eligibleBit
	}
	if c.busy {
		v |= busyBit
	}
	if c.room {
		v |= roomBit
	}
	if c.paused {
		v |= pausedBit
	}
	return v
}

func decodeCondition(v uint64) condition {
	return condition{
		fault:     Fault(v),
		departure: Departure(v >> departureShift),
		eligible:  v&eligibleBit != 0,
		busy:      v&busyBit != 0,
		room:      v&roomBit != 0,
		paused:    v&pausedBit != 0,
	}
}

// report describes the health of one member. Members relay each other's reports, so that the leader
// also learns about voters that it has never been able to reach.
type report struct {
	condition
	member, incarnation uint64   // of the author
	number              uint64   // rises with each report of an incarnation
	at                  int64    // creation time on this member's Core.runTime; it is transmitted as an age
	receivesFrom        []uint64 // the members whose probes and pings reach the author
}

func (r *report) append(dst []byte, now int64) []byte {
	dst = binary.AppendUvarint(dst, r.member)
	dst = binary.AppendUvarint(dst, r.incarnation)
	dst = binary.AppendUvarint(dst, r.number)
	dst = binary.AppendUvarint(dst, uint64(now-r.at))
	dst = binary.AppendUvarint(dst, r.condition.encode())
	dst = binary.AppendUvarint(dst, uint64(len(r.receivesFrom)))
	for _, id := range r.receivesFrom {
		dst = binary.AppendUvarint(dst, id)
	}
	return dst
}

func parseReports(b []byte, count uint64, now int64) (reports []report, err error) {
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			err = fmt.Errorf("%w: truncated probe", errInvalidMessage)
		}
		b = b[max(n, 0):]
		return v
	}
	for count = min(count, maxPeers); count > 0 && err == nil; count-- {
		var r report
		r.member = next()
		r.incarnation = next()
		r.number = next()
		age := int64(min(next(), maxNumber))
		r.at = now - age
		r.condition = decodeCondition(next())
		for n := min(next(), maxPeers); n > 0 && err == nil; n-- {
			r.receivesFrom = append(r.receivesFrom, next())
		}
		reports = append(reports, r)
	}
	return reports, err
}
