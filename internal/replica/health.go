package replica

import "github.com/concord-kv/concord/internal/replica/core"

// SetFault reports a fault of this member that the replica cannot detect itself, such as a full
// disk. NoFault reports that the fault has ended.
func (r *Replica) SetFault(f Fault) {
	previous := Fault(r.fault.Swap(uint32(f)))
	if previous != f {
		r.inbox.put(core.Input{Kind: core.InputFault, ID: uint64(f)})
	}
}

// Fault returns the argument of the last SetFault.
func (r *Replica) Fault() Fault { return Fault(r.fault.Load()) }

// SetDeparture tells the other members that this member is about to shut down or to leave the
// cluster.
func (r *Replica) SetDeparture(d Departure) {
	r.inbox.put(core.Input{Kind: core.InputDeparture, ID: uint64(d)})
}
