package replica

import (
	"encoding/binary"
	"fmt"
)

// healthKind is the kind of a message of the failure detector.
//
// Each voter exchanges one message per channel with each other member, twice per election timeout: a notice on Control, a
// ping on Append, and a probe on Bulk. Only the probe is larger than a packet, because its loss blocks nothing
// else. All are forward messages with the term 0, which older programs ignore. v is a uvarint.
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
	jumboProbeBytes = 8900 // one frame, because virtual switches check no MTU for offloaded segments
)

// isHealthMessage reports whether a message of the kind wireForward belongs to the failure detector.
func isHealthMessage(e envelope) bool { return e.readUint64() == healthTerm }

// readHealthKind reads the first two fields. The decode functions of this file continue after them.
func (e *envelope) readHealthKind() healthKind {
	e.readUint64() // healthTerm
	return healthKind(e.readUint64())
}

// noticeMessage describes its sender. It is small, so it also passes a link that loses large packets.
type noticeMessage struct {
	condition condition
	applied   uint64
	// memory is Memory.Size, or Memory.Room if the member is paused. Older programs send 0.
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

// probeMessage carries reports. Its arrival shows that the link passes large packets.
type probeMessage struct {
	reports []report
	minSize int // the sender pads the message with zeros to this number of bytes
}

// encode returns the payload. now is the run time of the sender.
func (m probeMessage) encode(now int64) []byte {
	b := startPayload(wireForward, m.minSize, healthTerm, uint64(kindProbe), unusedField, unusedField, uint64(len(m.reports)))
	for _, r := range m.reports {
		b = r.append(b, now)
	}
	return b[:max(m.minSize, len(b))]
}

// decodeProbe returns the reports of a probe. now is the run time of the receiver.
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
	// eligible means that the member could work as the leader: it has no fault, and has links to a majority of the voters.
	eligible bool
	// busy means that the member needs long for a log write or for the receipt of entries.
	busy bool
	// room means that the member could apply more data. Older programs never say so.
	room bool
	// paused is State.Paused.
	paused bool
}

// An encoded condition has the fault in its lowest byte, then the departure, then these bits.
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

// report describes a member and its incoming links. Members pass reports on, so that the leader also knows the
// voters that it cannot reach, and the members that stopped before it joined.
type report struct {
	condition
	member, incarnation uint64   // of the author
	number              uint64   // rises with each report of an incarnation
	at                  int64    // when the author made the report, in the run time of this member; a probe has its age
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
