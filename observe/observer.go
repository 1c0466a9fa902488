package observe

import "slices"

// Event is implemented by all event types of this package.
type Event interface {
	// Name returns one of [Names].
	Name() string
}

// Observer contains a function for each type of event. A function can be nil. Functions
// must be safe for concurrent use.
type Observer struct {
	// API is called after each call to the member.
	API func(API)
	// Apply is called after this member has applied a log entry.
	Apply func(Apply)
	Traces
	// State is called after each change of the Raft state of this member, in order.
	State func(State)
	// Snapshot is called after a snapshot was created, sent or installed.
	Snapshot func(Snapshot)
	// Status is called every [StatusInterval].
	Status func(Status)
	// Disk is called after each write to the log, and when a disk problem starts or ends.
	Disk func(Disk)
	// Transport is called for events of the connections to other members.
	Transport func(Transport)
	// Membership is called after a change of the members was applied.
	Membership func(Membership)
	// Watch is called when something happens to a watch that this member serves; [WatchKind] lists
	// the cases.
	Watch func(Watch)
	// Lease is called after a lease was granted, renewed, revoked or expired. Each member
	// reports all leases.
	Lease func(Lease)
	// Expiry is called after expired keys were deleted.
	Expiry func(Expiry)
	// Compaction is called after a compaction was applied.
	Compaction func(Compaction)
	// Auth is called after a login, and after a caller was rejected.
	Auth func(Auth)
	// Limit is called when a limit was reached.
	Limit func(Limit)
	// Backup is called after this member has created a backup.
	Backup func(Backup)
}

// Traces contains the callbacks for distributed tracing. Setting any of them enables tracing. The
// member then reads the [Trace] from each call's context, and replicates it with each write.
type Traces struct {
	// Traced is like [Observer.API], but is called only for calls with a trace.
	Traced func(API)
	// Proposal is called on each member after it has applied a write with a trace.
	Proposal func(Proposal)
}

var tables = [...][]string{
	apiNames[1:], applyNames[1:], {proposalName}, {stateName}, snapshotNames[1:], {statusName},
	diskNames[1:], transportNames[1:], membershipNames[1:], watchNames[1:], leaseNames[1:],
	{expiryName}, {compactionName}, authNames[1:], limitNames[1:], {backupName},
}

// Names returns the names of all events, sorted.
func Names() []string {
	names := slices.Concat(tables[:]...)
	slices.Sort(names)
	return names
}

func nameOf[K ~uint8](table []string, kind K) string {
	if int(kind) < len(table) {
		return table[kind]
	}
	return ""
}
