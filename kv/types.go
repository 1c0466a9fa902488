package kv

import (
	"fmt"
	"log/slog"
	"time"
)

type (
	// Revision is a position in the sequence of all changes. A new store has revision 1. Each
	// transaction that changes a key increments it by one. In a request, 0 means the latest
	// revision.
	Revision int64

	// Index is a position in the replicated log. Every entry has an index,
	// including entries that do not change a key.
	Index uint64

	// Term is an election period of Raft. Each term has at most one leader.
	Term uint64

	// MemberID is a random number that identifies a member. It does not change when the
	// address of the member changes, and is never reused.
	MemberID uint64

	// ClusterID identifies a cluster and never changes. A data directory belongs to one cluster.
	ClusterID uint64

	// LeaseID identifies a lease; 0 means no lease.
	LeaseID int64

	// Time is cluster time, the replicated clock, in milliseconds. It starts near 0 when the
	// cluster is created, never decreases, and stops while there is no leader. It is unrelated to
	// the time of day. The expiry of leases and keys depends on this clock.
	Time int64
)

// String returns the ID in hexadecimal, as etcdctl prints it.
func (id MemberID) String() string { return fmt.Sprintf("%x", uint64(id)) }

// String returns the ID in hexadecimal, as etcdctl prints it.
func (id ClusterID) String() string { return fmt.Sprintf("%x", uint64(id)) }

// String returns the ID in hexadecimal with 16 digits, as etcdctl prints it.
func (id LeaseID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// LogValue makes logs in text and JSON contain the ID in hexadecimal.
func (id MemberID) LogValue() slog.Value { return slog.StringValue(id.String()) }

// LogValue makes logs in text and JSON contain the ID in hexadecimal.
func (id ClusterID) LogValue() slog.Value { return slog.StringValue(id.String()) }

// LogValue makes logs in text and JSON contain the ID in hexadecimal.
func (id LeaseID) LogValue() slog.Value { return slog.StringValue(id.String()) }

// Add returns t+d. It rounds d up to whole milliseconds, so that a deadline is never reached before
// the full duration d has passed.
func (t Time) Add(d time.Duration) Time {
	return t + Time((d+time.Millisecond-1)/time.Millisecond)
}

// Sub returns the duration from u to t.
func (t Time) Sub(u Time) time.Duration { return time.Duration(t-u) * time.Millisecond }

// KeyValue is the state of a key at a revision.
type KeyValue struct {
	// Key is never empty.
	Key []byte
	// Value is nil if the request excluded values.
	Value []byte
	// CreateRevision is the revision of the put that created the key.
	CreateRevision Revision
	// ModRevision is the revision of the last change to the key.
	ModRevision Revision
	// Version is the number of puts since the key was created, including the first one.
	Version int64
	// Lease is the lease to which the key is attached, or 0.
	Lease LeaseID
	// Expires is when the key expires, or 0 if the last put had no TTL. It is not a wall-clock
	// time: compare it with [Header.Time] or [Status.Time].
	Expires Time
}

// Header is part of every result.
type Header struct {
	// Revision is the revision of the store when it processed the request. It is
	// the current revision even if the request read an older one.
	Revision Revision
	// Time is the cluster time when the store processed the request. It is not the time of day; see
	// [Time].
	Time Time
}

// ReadLevel is the consistency level of a read.
type ReadLevel uint8

const (
	// Strong is the default. The read is linearizable: the leader confirms its
	// leadership with a majority of the members during the read.
	Strong ReadLevel = iota
	// Leader reads from the leader without a round trip to other members. The read is
	// linearizable if the clock rates of the members differ by less than 1/8. If leader
	// reads are disabled, the member uses the level Strong.
	Leader
	// Eventual reads the local state of the member that receives the request, which can be stale.
	// After such a read, this member never returns an older state until it restarts.
	Eventual
)

var readLevelNames = [...]string{"strong", "leader", "eventual"}

// String returns strong, leader or eventual.
func (l ReadLevel) String() string {
	if int(l) < len(readLevelNames) {
		return readLevelNames[l]
	}
	return fmt.Sprintf("ReadLevel(%d)", uint8(l))
}

// ParseReadLevel is the inverse of [ReadLevel.String].
func ParseReadLevel(s string) (ReadLevel, error) {
	for i, name := range readLevelNames {
		if s == name {
			return ReadLevel(i), nil
		}
	}
	return 0, Errorf(InvalidArgument, "invalid read level %q: must be strong, leader or eventual", s)
}
