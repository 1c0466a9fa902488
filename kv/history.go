package kv

import (
	"context"
	"time"
)

// History gives access to the journal, in which each member records the changes of the cluster on
// disk, with time, author, and the previous and new values. Compaction does not affect the journal.
// A member has a History even if history is disabled; see [Capabilities].
//
// Results never hide missing records: they list each [HistoryGap] in the revisions that they cover.
type History interface {
	// Records returns one page of the records that q selects, newest first. If history is disabled,
	// it returns [ErrHistoryDisabled].
	Records(ctx context.Context, q HistoryQuery) (HistoryPage, error)
	// RangeAt returns one page of the keys as they were at a revision, even if that revision has
	// been compacted. The caller needs the read permission for the range. It returns
	// [ErrFutureRevision] if the revision does not exist yet, and [ErrHistoryDisabled] if the
	// revision is compacted and history is disabled.
	RangeAt(ctx context.Context, r PastRange) (PastRangeResult, error)
	// RevisionAtTime returns the revision that was current at t: the newest one whose time is not
	// after t. If records of [SeriesBusy] are missing, the result can be an earlier revision, which
	// differs only by such changes; a read at this revision then reports the gap. It returns
	// [ErrHistoryDisabled], and [ErrHistoryGap] if t is before the start of the history or in
	// another gap. It fails with the code [FailedPrecondition] if a wrong clock has dated the
	// changes around t, or if the voters contradict the clock of the member. The caller needs the
	// right [AnyUser]. The read is linearizable.
	RevisionAtTime(ctx context.Context, t time.Time) (Revision, error)

	// HistoryStatus returns the history settings, and the state of this member's recorded history.
	// The read is linearizable, and needs the [AnyUser] right.
	//
	// Only callers with the [ManageCluster] right see all of [HistorySettings.Exclude]. Other
	// callers see just the prefixes in which they have a permission.
	HistoryStatus(ctx context.Context) (HistoryStatus, error)
	// ChangeHistory applies the non-nil fields of c. The caller needs the right [ManageCluster].
	//
	// Disabling history deletes the journals.
	ChangeHistory(ctx context.Context, c HistoryChange) error
	// Purge erases the recorded values of a key range (see [Range]) from the history on all
	// members. Key names, times and authors remain, and the current data does not change. The
	// caller needs the [ManageCluster] privilege. Purge returns [ErrHistoryDisabled] if history is
	// disabled, and [ErrKeyNotFound] if no member has a matching record.
	Purge(ctx context.Context, key, end []byte) (PurgeResult, error)
}

// Errors of [History].
var (
	ErrHistoryDisabled = &Error{Code: FailedPrecondition, Message: "history is disabled in this cluster"}
	// ErrHistoryGap: the result depends on changes that are missing from the recorded history. The
	// message of the wrapping error names the missing range of revisions.
	ErrHistoryGap = &Error{Code: OutOfRange, Message: "the history does not contain the necessary records"}
)

// Defaults and limits of [HistorySettings].
const (
	DefaultHistoryAge   = 30 * 24 * time.Hour
	DefaultHistoryBytes = 1 << 30
	MinHistoryAge       = time.Second
	MinHistoryBytes     = 1 << 20
	// MaxHistoryExcludes is the maximum number of excluded prefixes, and MaxHistoryPrefix the
	// maximum length of each in bytes.
	MaxHistoryExcludes = 64
	MaxHistoryPrefix   = 1024
)

// HistorySettings are the replicated settings that control how the members record the history of
// changes.
type HistorySettings struct {
	Enabled bool
	// MaxAge is how long history records are retained. Time during which the cluster has no leader
	// does not count; see [Time].
	MaxAge time.Duration
	// MaxBytes limits the disk space of the history on each member. The history is also limited to
	// a tenth of the member's file system. [Series] describes how the space is divided.
	MaxBytes int64
	// Exclude contains the prefixes of the keys whose values are never recorded, sorted. The
	// changes of these keys are recorded without values. A new prefix does not affect existing
	// records; see [History.Purge].
	Exclude []string
}

// HistoryChange is a change of [HistorySettings]. Nil fields change nothing.
type HistoryChange struct {
	Enabled  *bool
	MaxAge   *time.Duration
	MaxBytes *int64
	// AddExclude and RemoveExclude change the list of excluded prefixes. Prefixes are removed
	// first. A prefix must not be empty. It is no error to add a prefix twice, or to remove one
	// that is not in the list.
	AddExclude, RemoveExclude []string
}

// HistoryStatus contains the settings of the history, and describes the journal of one member.
type HistoryStatus struct {
	Header
	HistorySettings
	// Start is the revision at which history was enabled or the cluster was restored. Changes are
	// recorded from revision Start+1 on. Started is the time of that event, or zero while history
	// is disabled.
	Start   Revision
	Started time.Time
	// Oldest is the time of the oldest key change that this member has recorded, or zero if there
	// is none. It covers only ordinary changes ([SeriesMain]), and not, for example, updates of
	// keys with a lease or TTL.
	Oldest time.Time
	// Gaps contains all ranges of revisions for which the journal of this member lacks records,
	// newest first.
	Gaps    []HistoryGap
	Journal JournalStats
}

// JournalStats describes the journal of one member.
type JournalStats struct {
	Enabled bool
	// Bytes is the size of the journal on disk, and Limit the maximum size on this member.
	Bytes, Limit int64
	// These fields count the records in this member's history:
	//   - Records: the stored records
	//   - Missing: the records that the member should have, but lacks; see [GapMissing]
	//   - Waiting: the records that are not written yet
	Records, Missing, Waiting int64
	// Copied is the number of records that were copied from other members. Errors is the number of
	// failed writes and damaged files.
	Copied, Errors uint64
}

// PurgeResult is the result of [History.Purge]. No member returns the purged values from its
// recorded history any more. The values still exist:
//   - in backups
//   - in snapshots and the Raft log, until those are replaced
//   - in memory, until the next compaction
type PurgeResult struct {
	// Header.Revision is the revision up to which values were purged from the history, inclusive.
	Header
	// Compacted is the oldest revision that the store still has in memory. Reads at Compacted or
	// later can still return purged values, because a purge erases only the history on disk. To
	// erase the values from memory too, call [KV.Compact] with Header.Revision.
	Compacted Revision
	// Pending lists the members that have not confirmed the purge yet, so their history files may
	// still contain the purged values. These members rewrite the files as soon as they can.
	Pending []Member
}
