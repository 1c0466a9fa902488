package replica

import (
	"encoding/binary"
	"fmt"
)

// Fault is the reason why a member does not work. A member works if it receives, stores and applies the entries of the
// leader in time, and has its data directory.
type Fault uint8

// A member reports FaultMemory and the faults up to FaultApply itself, so do not change their numbers.
// The leader finds the others.
const (
	NoFault Fault = iota
	FaultStalled
	FaultNoDirectory // also stops the log writes
	FaultFull
	FaultDamaged
	FaultQuarantined
	FaultApply
	FaultSilent
	FaultLink
	FaultLog
	FaultMemory // see core_memory.go
)

var faultTexts = [...]string{
	FaultStalled:     "has a disk that does not finish its writes",
	FaultNoDirectory: "has lost its data directory",
	FaultFull:        "has a full disk",
	FaultDamaged:     "has damaged data on its disk",
	FaultQuarantined: "is quarantined",
	FaultApply:       "does not apply the log in time",
	FaultSilent:      "does not respond to the leader",
	FaultLink:        "has a link to the leader that loses large packets or works in one direction",
	FaultLog:         "does not acknowledge the log of the leader",
	FaultMemory:      "has reached its memory limit",
}

// String returns the words that follow the name of the member in a sentence. They are empty for NoFault.
func (f Fault) String() string {
	if int(f) < len(faultTexts) {
		return faultTexts[f]
	}
	return fmt.Sprintf("reports fault %d", uint8(f))
}

// Departure is the announced end of a member.
type Departure uint8

// A member that stops does so in any case, and may return. A member that leaves runs until it is removed.
const (
	Staying Departure = iota
	Stopping
	Leaving
)

// SetFault reports a fault that the replica cannot find itself, or its end.
func (r *Replica) SetFault(f Fault) {
	if Fault(r.fault.Swap(uint32(f))) != f {
		r.inbox.put(Input{Kind: InputFault, ID: uint64(f)})
	}
}

// Fault returns the argument of the last SetFault.
func (r *Replica) Fault() Fault { return Fault(r.fault.Load()) }

// SetDeparture announces the end of this member to the others.
func (r *Replica) SetDeparture(d Departure) { r.inbox.put(Input{Kind: InputDeparture, ID: uint64(d)}) }

// Each voter exchanges one message per channel with each other member, twice per election timeout: a notice on Control, a
// ping on Append, and a probe on Bulk. Only the probe is larger than a packet, because its loss blocks nothing
// else. All are forward messages with the term 0, which older programs ignore. v is a uvarint.
//
//	notice  0 u64 | 1 u64 | condition u64 | applied index u64 | size u64
//	probe   0 u64 | 2 u64 | 0 u64 | 0 u64 | number of reports u64 | report… | padding
//	ping    0 u64 | 3 u64 | 0 u64 | 0 u64 | 0 u64
//	report  member v | incarnation v | number v | age v ns | condition v | count v | count times: member v
//
// size is that of the state, or Memory.Room if the member is paused. Older programs send 0.
const (
	kindNotice = 1
	kindProbe  = 2
	kindPing   = 3

	probeBytes      = 1600 // above the MTU of Ethernet
	jumboProbeBytes = 8900 // one frame, because virtual switches check no MTU for offloaded segments
)

// condition is what a member says about itself.
type condition struct {
	fault     Fault
	departure Departure
	// fit means that the member has no fault, and has links to a majority of the voters.
	fit bool
	// busy means that the member needs long for a log write or for the receipt of entries.
	busy bool
	// room means that the member could apply more data. Older programs never say so. For paused, see State.Paused.
	room, paused bool
}

func (c condition) encode() uint64 {
	return uint64(c.fault) | uint64(c.departure)<<8 | uint64(oneIf(c.fit))<<16 | uint64(oneIf(c.busy))<<17 |
		uint64(oneIf(c.room))<<18 | uint64(oneIf(c.paused))<<19
}

func decodeCondition(v uint64) condition {
	return condition{
		fault: Fault(v), departure: Departure(v >> 8), fit: v&(1<<16) != 0, busy: v&(1<<17) != 0, room: v&(1<<18) != 0, paused: v&(1<<19) != 0,
	}
}

func oneIf(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// report lists the members whose probes a member receives. Members pass reports on, so that the leader also knows the
// voters that it cannot reach, and the members that stopped before it joined.
type report struct {
	condition
	member, incarnation, number uint64
	at                          int64 // in run time
	hears                       []uint64
}

func (r *report) append(dst []byte, now int64) []byte {
	for _, v := range append([]uint64{r.member, r.incarnation, r.number, uint64(now - r.at), r.encode(), uint64(len(r.hears))}, r.hears...) {
		dst = binary.AppendUvarint(dst, v)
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
	for count = min(count, maxContacts); count > 0 && err == nil; count-- {
		r := report{member: next(), incarnation: next(), number: next(), at: now - int64(min(next(), maxNumber))}
		r.condition = decodeCondition(next())
		for n := min(next(), maxContacts); n > 0 && err == nil; n-- {
			r.hears = append(r.hears, next())
		}
		reports = append(reports, r)
	}
	return reports, err
}
