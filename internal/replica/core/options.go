package core

import (
	"cmp"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/sys/bounds"
)

// Options configures a replica. Zero fields have default values. All members of a
// cluster should have the same intervals and timeouts.
type Options struct {
	// HeartbeatInterval is the time between heartbeats of a leader. The default is 100 ms.
	HeartbeatInterval time.Duration
	// ElectionTimeout is the shortest time without a heartbeat after which a follower
	// campaigns. Each follower adds a random time of up to the same length. The default
	// is 10 heartbeat intervals; the minimum is 5.
	ElectionTimeout time.Duration
	// JumboFrames makes the health probes to other members always as large as an Ethernet jumbo
	// frame. By default, they are this large only after the member has sent or received a large
	// message.
	JumboFrames bool
	// TickInterval is the resolution of timers. The default is a fifth of HeartbeatInterval.
	TickInterval time.Duration
	// NoLeaderTimeout is how long calls wait for a leader before they fail with
	// ErrNoLeader. The default is 5 election timeouts.
	NoLeaderTimeout time.Duration
	// ReadLease lets the leader serve reads without asking a quorum; see
	// replica.Replica.LeaderRead. A quorum of members must enable it, and the members' clock rates
	// must differ by less than 1/8.
	//
	// If ReadLease may have been enabled before a restart, enable it again, so that the member
	// honors the leases that it has granted.
	ReadLease bool
	// UncheckedRemovals lets a leader accept a configuration change even if no majority of the
	// resulting voters responds.
	UncheckedRemovals bool
	// MaxPending is the maximum number of proposals on this member that wait for a
	// result. The default is 65,536.
	MaxPending int
	// MaxPendingBytes is the maximum total size of the commands on this member that
	// wait for a result. The default is 512 MiB.
	MaxPendingBytes int64
	// MaxCommandBytes is the maximum size of one command. The default is 64 MiB.
	MaxCommandBytes int
	// MaxEntryBytes is the maximum size of a log entry that contains several commands.
	// The default is 1 MiB. A larger command gets its own entry.
	MaxEntryBytes int
	// MaxMessageBytes is the maximum total size of the entries in one message. The
	// default is 1 MiB. A message contains at least one entry.
	MaxMessageBytes int
	// MaxInflightBytes is the maximum total size of the entries that a leader has sent
	// to a follower without an acknowledgement. The default is 16 MiB.
	MaxInflightBytes int64
	// CacheBytes is the maximum total size of the recent log entries that are cached in
	// memory. The default is 8 MiB.
	CacheBytes int64
	// SnapshotBytes is the number of bytes by which the log grows before the replica takes the next
	// snapshot. If the last snapshot is larger, its size applies instead. The default is 64 MiB.
	// Members use up to 7/32 less, so that they take their snapshots at different times.
	SnapshotBytes int64
	// CatchUpBytes is the maximum size of the log entries that are retained only for slow
	// followers. The default is 2*max(SnapshotBytes, size of the last snapshot) + SnapshotBytes.
	CatchUpBytes int64
	// LogHold, if not nil, names entries that are retained like those for a slow follower.
	LogHold LogHold
	// OnlyKeepsTime, if not nil, reports whether a command only advances the time or renews leases.
	// The commit of such a command waits longer for the next write of the log.
	OnlyKeepsTime func(command []byte) bool
}

// LogHold keeps entries for a reader of the log other than raft, such as the scheduled backups.
type LogHold interface {
	// NeededIndex returns the index of the first entry that the reader still needs, or 0 if it
	// needs none. It must not wait.
	NeededIndex() uint64
}

func (o Options) WithDefaults() (Options, error) {
	o.HeartbeatInterval = cmp.Or(o.HeartbeatInterval, 100*time.Millisecond)
	o.ElectionTimeout = cmp.Or(o.ElectionTimeout, 10*o.HeartbeatInterval)
	o.TickInterval = cmp.Or(o.TickInterval, o.HeartbeatInterval/5)
	o.NoLeaderTimeout = cmp.Or(o.NoLeaderTimeout, 5*o.ElectionTimeout)
	o.MaxPending = cmp.Or(o.MaxPending, 65_536)
	o.MaxPendingBytes = cmp.Or(o.MaxPendingBytes, 512<<20)
	o.MaxCommandBytes = cmp.Or(o.MaxCommandBytes, 64<<20)
	o.MaxEntryBytes = cmp.Or(o.MaxEntryBytes, bounds.EntryBytes.Or(1<<20))
	o.MaxMessageBytes = cmp.Or(o.MaxMessageBytes, bounds.MessageBytes.Or(1<<20))
	o.MaxInflightBytes = cmp.Or(o.MaxInflightBytes, 16<<20)
	o.CacheBytes = cmp.Or(o.CacheBytes, int64(bounds.LogCacheBytes.Or(8<<20)))
	o.SnapshotBytes = cmp.Or(o.SnapshotBytes, 64<<20)
	switch {
	case o.TickInterval <= 0 || o.HeartbeatInterval < o.TickInterval:
		return o, fmt.Errorf("replica: invalid tick interval %v: must be positive and at most the heartbeat interval, %v",
			o.TickInterval, o.HeartbeatInterval)
	case o.ElectionTimeout < 5*o.HeartbeatInterval:
		return o, fmt.Errorf("replica: invalid election timeout %v: must be at least 5 heartbeat intervals of %v",
			o.ElectionTimeout, o.HeartbeatInterval)
	case min(o.MaxPending, o.MaxCommandBytes, o.MaxEntryBytes, o.MaxMessageBytes) < 0,
		min(o.MaxPendingBytes, o.CacheBytes, o.SnapshotBytes, o.CatchUpBytes) < 0:
		return o, fmt.Errorf("replica: invalid options: limits must not be negative: %+v", o)
	case o.MaxInflightBytes < int64(o.MaxMessageBytes):
		return o, fmt.Errorf("replica: invalid limit of %d bytes in flight: must be at least the message size limit, %d",
			o.MaxInflightBytes, o.MaxMessageBytes)
	}
	return o, nil
}
