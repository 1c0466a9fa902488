package kv

import "iter"

// StoreView is an immutable view of a store with its old revisions. Creating it takes constant time
// and does not block the store. Call Close once; the view must not be used afterwards.
type StoreView struct {
	Header
	Cluster ClusterID
	// Index and Term are the index and the term of the last applied entry.
	Index Index
	Term  Term
	// Compacted is the oldest readable revision. It is 0 before the first compaction.
	Compacted Revision
	Members   []Member
	// Removed contains the IDs of removed members, which must not be used again.
	Removed []MemberID
	Alarms  []Alarm
	Auth    AuthView
	// Downgrade is the target version of a downgrade, or empty if none is in progress.
	Downgrade string
	// Leases yields the leases with their TTL and remaining time, sorted by ID.
	Leases iter.Seq[LeaseResult]
	// Versions yields each readable version of each key once, in the order in which the
	// changes were made. The parameter to is the last revision; 0 means all revisions.
	// sub is the position of a change in its revision, from 0.
	//
	// A version that is older than Compacted is yielded only if the key still had this
	// version at Compacted. Such versions from one revision are in key order. A
	// deletion is an event of type [DeleteEvent] with Key and ModRevision. The byte
	// slices are valid until yield returns.
	Versions func(to Revision, yield func(sub int64, ev Event) bool) error
	// Range reads keys at the revision of this view or at an older readable revision.
	Range func(r *Range) (RangeResult, error)
	// Scratch is the directory for any large temporary files that the caller needs while it reads
	// this view of the store. Empty means the temporary directory of the operating system.
	Scratch string
	// Close releases the view.
	Close func()
}

// AuthView contains the users and roles of a store, but no tokens.
type AuthView struct {
	Enabled  bool
	Revision uint64
	Users    []StoredUser // sorted by name
	Roles    []AuthRole   // sorted by name
}

// StoredUser is a user with the password hash, in the format of [NewUser.Hash].
type StoredUser struct {
	User
	Hash string
}
