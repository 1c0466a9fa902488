package core

import (
	"encoding/binary"
	"fmt"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// healthKind is the kind of a message of the failure detector.
//
// Each voter exchanges one message per channel with each other member, twice per election timeout:
// a notice on Control, a ping on Append, and a probe on Bulk. Only the probe is larger than a
// packet, because a stalled Bulk channel delays no urgent messages. All three are encoded as a
// forwardMessage with the term 0. v is a uvarint.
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
	condition detector.Condition
	applied   uint64
	// memory is the size of the sender's state machine in bytes. A member that is paused for lack
	// of memory instead sends the largest size for which it has room.
	memory uint64
}

func (m noticeMessage) encode() []byte {
	return startPayload(wireForward, 0, healthTerm, uint64(kindNotice), encodeCondition(m.condition), m.applied, m.memory)
}

func decodeNotice(e envelope) noticeMessage {
	return noticeMessage{condition: decodeCondition(e.readUint64()), applied: e.readUint64(), memory: e.readUint64()}
}

// encodePing returns a ping. Its arrival shows that the channel for log entries is not blocked.
func encodePing() []byte {
	return startPayload(wireForward, 0, healthTerm, uint64(kindPing), unusedField, unusedField, unusedField)
}

// encodeProbe serializes a probe. Pass the current [Core.runTime], which is needed to compute the
// age of each health report.
func encodeProbe(m detector.Probe, now int64) []byte {
	b := startPayload(wireForward, m.MinSize, healthTerm, uint64(kindProbe), unusedField, unusedField, uint64(len(m.Reports)))
	for _, r := range m.Reports {
		b = appendReport(b, &r, now)
	}
	return b[:max(m.MinSize, len(b))]
}

// decodeProbe returns the health reports in a probe message. Pass the current [Core.runTime], which
// is needed to turn their ages into local timestamps.
func decodeProbe(e envelope, now int64) ([]detector.Report, error) {
	e.readUint64() // unusedField
	e.readUint64() // unusedField
	count := e.readUint64()
	return parseReports(e.variable, count, now)
}

// These constants define how a [detector.Condition], the health of a member, is encoded in a
// uint64. Bits 0-7 hold Condition.Fault, bits 8-15 hold Condition.Departure, and bits 16-19 hold
// the boolean fields.
const (
	departureShift = 8

	eligibleBit = 1 << 16
	busyBit     = 1 << 17
	roomBit     = 1 << 18
	pausedBit   = 1 << 19
)

func encodeCondition(c detector.Condition) uint64 {
	v := uint64(c.Fault) | uint64(c.Departure)<<departureShift
	if c.Eligible {
		v |= eligibleBit
	}
	if c.Busy {
		v |= busyBit
	}
	if c.Room {
		v |= roomBit
	}
	if c.Paused {
		v |= pausedBit
	}
	return v
}

func decodeCondition(v uint64) detector.Condition {
	return detector.Condition{
		Fault:     detector.Fault(v),
		Departure: detector.Departure(v >> departureShift),
		Eligible:  v&eligibleBit != 0,
		Busy:      v&busyBit != 0,
		Room:      v&roomBit != 0,
		Paused:    v&pausedBit != 0,
	}
}

func appendReport(dst []byte, r *detector.Report, now int64) []byte {
	dst = binary.AppendUvarint(dst, r.Member)
	dst = binary.AppendUvarint(dst, r.Incarnation)
	dst = binary.AppendUvarint(dst, r.Number)
	dst = binary.AppendUvarint(dst, uint64(now-r.At))
	dst = binary.AppendUvarint(dst, encodeCondition(r.Condition))
	dst = binary.AppendUvarint(dst, uint64(len(r.ReceivesFrom)))
	for _, id := range r.ReceivesFrom {
		dst = binary.AppendUvarint(dst, id)
	}
	return dst
}

func parseReports(b []byte, count uint64, now int64) (reports []detector.Report, err error) {
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			err = fmt.Errorf("%w: truncated probe", errInvalidMessage)
		}
		b = b[max(n, 0):]
		return v
	}
	for count = min(count, detector.MaxPeers); count > 0 && err == nil; count-- {
		var r detector.Report
		r.Member = next()
		r.Incarnation = next()
		r.Number = next()
		age := int64(min(next(), maxNumber))
		r.At = now - age
		r.Condition = decodeCondition(next())
		for n := min(next(), detector.MaxPeers); n > 0 && err == nil; n-- {
			r.ReceivesFrom = append(r.ReceivesFrom, next())
		}
		reports = append(reports, r)
	}
	return reports, err
}
