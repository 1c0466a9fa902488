package detector

// Condition is what a member says about itself.
type Condition struct {
	Fault     Fault
	Departure Departure
	// Eligible means that the member could work as the leader: it has no fault, and has links to a
	// majority of the voters.
	Eligible bool
	// Busy means that a recent log write of the member was slow, or that the member is still
	// receiving a large message from the leader and accepts that as an [excuse].
	Busy bool
	// Room means that the member has the memory and disk space for more data.
	Room bool
	// Paused is core.State.Paused.
	Paused bool
}

// Report describes the health of one member. Members relay each other's reports, so that the leader
// also learns about voters that it has never been able to reach.
type Report struct {
	Condition
	Member, Incarnation uint64   // of the author
	Number              uint64   // rises with each report of an incarnation
	At                  int64    // creation time in this member's run time; it is transmitted as an age
	ReceivesFrom        []uint64 // the members whose probes and pings reach the author
}

// Probe is a large message that carries health reports. Its arrival proves that large
// packets from the sender reach this member.
type Probe struct {
	Reports []Report
	MinSize int // the sender pads the message with zeros to this number of bytes
}

// The sizes of a [Probe].
const (
	probeBytes      = 1600 // above the MTU of Ethernet
	jumboProbeBytes = 8900 // fits into one jumbo frame, because virtual switches check no MTU for offloaded segments
)
