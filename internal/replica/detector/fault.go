package detector

import "fmt"

// Fault is the reason why a member is unhealthy. A healthy member receives, stores and applies the
// leader's entries in time, and its data directory exists. The package comment has the rules.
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
	FaultMemory // see core/memory.go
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
