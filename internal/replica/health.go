package replica

import "fmt"

// Fault is the reason why a member is unhealthy. A healthy member receives, stores and applies the
// leader's entries in time, and its data directory exists. See [detector] for the exact rules.
type Fault uint8

// The faults of a member. The leader detects FaultSilent, FaultLink and FaultLog. A member detects
// all other faults itself, and sends their numeric values to its peers. These values must therefore
// not change.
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
	FaultLink:        "has a link to the leader that is slow, loses packets or works in one direction",
	FaultLog:         "does not acknowledge the log of the leader",
	FaultMemory:      "has reached its memory limit",
}

// String describes the fault as a phrase that follows the name of a member, such as "has a full
// disk". It returns "" for NoFault.
func (f Fault) String() string {
	if int(f) < len(faultTexts) {
		return faultTexts[f]
	}
	return fmt.Sprintf("reports fault %d", uint8(f))
}

// Departure is the announced end of a member.
type Departure uint8

// The values of [Departure]. A Staying member continues to run. A Stopping member will shut down
// soon, whatever happens, and may restart later. A Leaving member runs until the cluster has
// removed it.
const (
	Staying Departure = iota
	Stopping
	Leaving
)

// SetFault reports a fault of this member that the replica cannot detect itself, such as a full
// disk. NoFault reports that the fault has ended.
func (r *Replica) SetFault(f Fault) {
	previous := Fault(r.fault.Swap(uint32(f)))
	if previous != f {
		r.inbox.put(Input{Kind: InputFault, ID: uint64(f)})
	}
}

// Fault returns the argument of the last SetFault.
func (r *Replica) Fault() Fault { return Fault(r.fault.Load()) }

// SetDeparture tells the other members that this member is about to shut down or to leave the
// cluster.
func (r *Replica) SetDeparture(d Departure) { r.inbox.put(Input{Kind: InputDeparture, ID: uint64(d)}) }
