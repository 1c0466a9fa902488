package kv

import "time"

// BackupStats describes the scheduled backups of a member. Only the leader creates backups. A
// follower therefore reports the backup times from when it was last the leader.
type BackupStats struct {
	// Destination is a directory or an S3 URL. It is empty if the member has no scheduled backups.
	Destination string
	// Interval is the time between two full backups.
	Interval time.Duration
	// Verified is the time of the newest full backup whose checksum was checked after the upload.
	// Uploaded is the time up to which changes have been backed up. Each is zero if it is unknown
	// or there is no backup.
	Verified, Uploaded time.Time
	// Failure is the reason why backups fail at present. It is empty if the member is not the
	// leader.
	Failure string
	// Newer describes backups with changes that the cluster lacks. It is set for one day after
	// their detection, on the members that know of them.
	Newer NewerBackups `json:",omitzero"`
}

// NewerBackups describes scheduled backups that the log of the cluster does not continue. The zero
// value means that none are known.
type NewerBackups struct {
	// Destination is a directory or an S3 URL.
	Destination string
	// Branch selects these backups in the destination. It has the form CLUSTER.BRANCH.
	Branch string
	// Until is the time of their last upload.
	Until time.Time
}
