package replica

import "fmt"

// Fault is the reason why a member does not work. A member works if it receives, stores and applies the entries of the
// leader in time, and has its data directory. The comment of the type detector has the exact rules.
type Fault uint8

// The faults of a member. A member detects FaultStalled to FaultApply, and FaultMemory, by itself and sends their numbers to other
// members, so these numbers must not change. The leader detects the other faults.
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

// String describes the fault as a phrase that follows the name of a member, such as "has a full disk". It returns "" for NoFault.
func (f Fault) String() string {
	if int(f) < len(faultTexts) {
		return faultTexts[f]
	}
	return fmt.Sprintf("reports fault %d", uint8(f))
}

// Departure is the announced end of a member.
type Departure uint8

// Staying means that the member continues to run. Stopping means that it is about to shut down in any case, and may restart later.
// Leaving means that it keeps running until it is removed from the cluster.
const (
	Staying Departure = iota
	Stopping
	Leaving
)

// SetFault reports a fault of this member that the replica cannot detect itself, such as a full disk. NoFault reports that the fault
// has ended.
func (r *Replica) SetFault(f Fault) {
	if Fault(r.fault.Swap(uint32(f))) != f {
		r.inbox.put(Input{Kind: InputFault, ID: uint64(f)})
	}
}

// Fault returns the argument of the last SetFault.
func (r *Replica) Fault() Fault { return Fault(r.fault.Load()) }

// SetDeparture tells the other members that this member is about to shut down or to leave the cluster.
func (r *Replica) SetDeparture(d Departure) { r.inbox.put(Input{Kind: InputDeparture, ID: uint64(d)}) }
