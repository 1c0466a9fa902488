package kv

import (
	"fmt"
	"strings"
	"time"
)

// Series is a class of history records. A query can combine classes with |.
//
// Each class has its own share of the history's disk space. If any [Quota] exists, records that
// change only keys under a quota get separate shares: 3/16 for [SeriesMain], and 1/16 for
// [SeriesBusy]. The normal share of SeriesBusy then shrinks from 7/16 to 3/16.
type Series uint8

// The series.
const (
	// SeriesMain is the part of the history that records ordinary key changes. Frequent, automatic
	// writes go to [SeriesBusy] instead. SeriesMain may use half of the history's disk space.
	SeriesMain Series = 1 << iota
	// SeriesBusy contains the revisions that are typical for frequent, automatic writes. Each
	// change of such a revision is one of these:
	//   - a change of a key below [ReservedPrefix]
	//   - a change of a key that has a lease or TTL both before and after the change (if it exists)
	//   - a put with a version above 1,000
	//
	// The series has 7/16 of the journal. It can also contain changes by people, so use
	// [HistoryQuery.HideRoutine] instead of a series to omit lock traffic.
	SeriesBusy
	// SeriesAdmin is the part of the history that records changes of users, roles, tokens, members
	// and settings. It may use 1/16 of the history's disk space.
	SeriesAdmin
)

// String returns main, busy or admin.
func (s Series) String() string {
	switch s {
	case SeriesMain:
		return "main"
	case SeriesBusy:
		return "busy"
	case SeriesAdmin:
		return "admin"
	}
	return fmt.Sprintf("Series(%d)", uint8(s))
}

// Pagination limits for the results of [History.Records] and [History.RangeAt].
const (
	// DefaultHistoryLimit applies to a request whose Limit is 0. A Limit above MaxHistoryLimit is
	// reduced to MaxHistoryLimit.
	DefaultHistoryLimit = 100
	MaxHistoryLimit     = 10_000
	// HistoryPageBytes limits the size of one page of history results. A page ends when its keys,
	// values and messages have reached this size.
	HistoryPageBytes = 4 << 20
)

// HistoryQuery selects records of the history. A record must satisfy all conditions. The zero value
// selects all changes of the keys that the caller may read.
type HistoryQuery struct {
	// Key and End select a key range, as in [Range]. The caller needs read permission for all of
	// it. An empty Key selects all keys that the caller may read.
	//
	// Changes of other keys are removed from the returned records, and records that become empty
	// are omitted. A query for a single key uses an index; other queries scan the history.
	Key, End []byte
	// Audit makes the query include changes of keys that the caller may not read. It needs the
	// right [ManageAuth], and implies NoValues.
	//
	// If Key is empty, Audit also includes changes of users, roles, tokens, members and settings.
	//
	// Callers can list their own changes of that kind without Audit: set [HistoryQuery.Own], and
	// add [SeriesAdmin] to [HistoryQuery.Series].
	Audit bool
	// Series selects the series; 0 means all.
	Series Series

	// MinRevision and MaxRevision are inclusive bounds; 0 means no bound.
	MinRevision, MaxRevision Revision
	// Revisions, if not empty, selects only these revisions, for example the ModRevision of several
	// keys. The order does not matter. At most [MaxHistoryLimit] are allowed.
	Revisions []Revision
	// Since and Until are inclusive bounds for the time; zero means no bound.
	Since, Until time.Time

	// Author selects records by who made the change. It is one of these:
	//   - a user name
	//   - a token name, with or without "token:"
	//   - an [Author.Name]; "ann" also matches "ann@host"
	//   - "cluster" or "embedded", which also match [Author.Interface]
	//   - an IP address, which requires the [ManageAuth] right
	Author string
	// Own selects only the changes that the caller has made.
	//   - The caller is identified by [WithCaller] and [WithAuthor]. An anonymous caller is
	//     identified by its IP address.
	//   - Changes by a deleted user or token with the same name are not selected.
	//   - If NoChanges is set too, the result includes records about keys that the caller may not
	//     read, without their [Author.Message].
	Own bool
	// HideRoutine omits these routine changes, and counts them in [HistoryPage.Hidden]:
	//   - automatic changes, such as those of locks and queues (see [KeyClass])
	//   - puts that only renew a TTL or lease
	//
	// It never omits a manual change, such as deleting a job, or a change with an [Author.Message].
	HideRoutine bool
	// OnlyDeletions selects the changes that have deleted a key.
	OnlyDeletions bool

	// NoValues omits the values. NoChanges omits [HistoryRecord.Changes] completely.
	NoValues, NoChanges bool
	// Limit is the maximum number of records in the page; see [DefaultHistoryLimit].
	Limit int
	// Continue is the [HistoryPage.Continue] of the previous page of the same query, from any
	// member.
	Continue string

	Level ReadLevel
	// Reserve lets the caller limit the memory of the result, like [Range.Reserve]. While the
	// result grows, the store calls Reserve with its total size in bytes.
	Reserve func(bytes int64) error
}

// HistoryPage is a part of the result of a [HistoryQuery].
type HistoryPage struct {
	Header
	// Records contains the records, newest first.
	Records []HistoryRecord
	// Gaps lists where history records are missing in the revisions that this page covers, newest
	// first. It is unknown whether those records would have matched the query. Two pages can list
	// the same gap.
	Gaps []HistoryGap
	// Continue is the value of [HistoryQuery.Continue] that requests the next page. It is empty on
	// the last page. A member limits the work for one page, so a page can have few or no records
	// although more follow. The last page can be empty.
	Continue string
	// Hidden is the number of key changes left out of this page because [HistoryQuery.HideRoutine]
	// is set.
	Hidden int
	// Restricted is true if the query asks for all keys (its Key is empty), but the caller may read
	// only some of them.
	Restricted bool
}

// HistoryRecord describes one revision or one administrative change.
type HistoryRecord struct {
	Series Series
	// Revision is the revision of the changes. For [SeriesAdmin], it is the revision that the store
	// had when the administrative change was made.
	Revision Revision
	// Time is the leader's wall-clock time in UTC, with millisecond precision. Sort records by
	// Revision, not by Time. Time goes backwards if the leader's clock was set back by more than a
	// minute.
	Time   time.Time
	Author Author

	// Changes contains one change per selected key, in the order of the transaction.
	Changes []KeyChange
	// Total is the number of all keys that this revision has changed. It includes keys that do not
	// match the query, and keys that the caller may not read.
	Total int
	// Partial is true if this record continues on the next page of results. This happens when a
	// page reaches [MaxHistoryLimit] changes or the size [HistoryPageBytes]. The next page starts
	// with a record that has the same revision and further changes.
	Partial bool

	// Admin describes the administrative change if the record belongs to [SeriesAdmin]. Otherwise
	// it is nil.
	Admin *AdminChange
}

// KeyChange is the change of one key in one revision.
type KeyChange struct {
	Key []byte
	// Prev is the key before the revision, or nil if it did not exist. New is the key after the
	// revision, or nil if it was deleted. Their values are nil if Omitted is not 0, or if the query
	// has excluded values.
	Prev, New *KeyValue
	// PrevSize and NewSize are the sizes of the old and the new value, in bytes. They are set even
	// if the query excludes values. They are 0 if the history lacks the values; see Omitted.
	PrevSize, NewSize int
	// Omitted is the reason why the history does not contain the values of this change. It is 0 if
	// the history contains them.
	Omitted Omission
	// TTL is the time to live that this change has set for the key, or 0 if it has set none.
	TTL time.Duration
	// Expired is true if the key was deleted because its TTL or its lease had run out.
	Expired bool
}

// KeyClass names the feature of Concord that owns a key. It is empty for the keys of users.
type KeyClass string

// The classes. Later versions can add values.
const (
	ClassLock     KeyClass = "lock"     // a holder or waiter of a lock or election
	ClassQueue    KeyClass = "queue"    // a job, its claim, or a dead letter
	ClassService  KeyClass = "service"  // an instance, its check or its state
	ClassInternal KeyClass = "internal" // any other key below [ReservedPrefix]
)

// Omission is the reason why the journal cannot provide a value.
type Omission uint8

// The reasons.
const (
	// ValueExcluded means that the value was not recorded, because the key starts with a prefix
	// that was listed in [HistorySettings.Exclude].
	ValueExcluded Omission = iota + 1
	// ValuePurged: [History.Purge] has removed the value.
	ValuePurged
	// ValueInGap: the key was changed, or may have been changed, in a [HistoryGap].
	ValueInGap
	// ValueTooLarge: the values that this revision changed did not fit into the disk space for the
	// history. [Series] describes how that space is divided.
	ValueTooLarge
)

// String returns excluded, purged, gap or too_large, and "" for 0.
func (o Omission) String() string {
	return [...]string{"", "excluded", "purged", "gap", "too_large"}[min(o, ValueTooLarge)]
}

// AdminChange is a successful change of users, roles, tokens, members or settings. It never
// contains a password, a token or a hash of one.
type AdminChange struct {
	// Index is the log entry that contains the change.
	Index Index
	// Action is an object and a verb, such as "user add", "role grant", "token revoke", "member
	// remove", "settings change", "history purge" or "keys compact". Later versions can add
	// actions.
	Action string
	// Target names the user, role, token or member that the action has affected. For a purge, it
	// describes the purged keys. It can be empty.
	Target string
	// Details describes the change for people. It can be empty.
	Details string
}

// HistoryGap is a range of revisions whose records are missing from the history of a member.
type HistoryGap struct {
	// Series says which kind of history records is missing, for example [SeriesAdmin]. The gap does
	// not affect other kinds. 0 means all kinds, as with [GapDisabled] and [GapLost].
	Series Series
	// From and To are the first and last missing revision.
	//
	// An empty range, such as From=11 and To=10, marks a disaster recovery. The changes after
	// revision 10 were lost, and the cluster has reused their revision numbers.
	From, To Revision
	// Since and Until are bounds for the times of the missing records. Since is zero if it is
	// unknown.
	Since, Until time.Time
	Reason       GapReason
	// Holder is the name of another member that has some of the missing records in the query's
	// range of revisions. Repeat the query at its client address, HolderAddr, to get them. Both are
	// empty if no such member has responded.
	Holder, HolderAddr string
}

// String describes the gap for people, with times in UTC.
func (g HistoryGap) String() string {
	text := fmt.Sprintf("revisions %d to %d", g.From, g.To)
	if g.From == g.To {
		text = fmt.Sprintf("revision %d", g.To)
	} else if g.From > g.To {
		text = fmt.Sprintf("any changes after revision %d", g.To)
	}
	if g.Series == SeriesBusy {
		text = "changes of temporary, reserved or often written keys in " + text
	} else if g.Series == SeriesAdmin {
		text = "administrative changes at " + text
	}
	const layout = "2006-01-02 15:04:05 MST"
	if !g.Since.IsZero() {
		text += " from " + g.Since.UTC().Format(layout)
	}
	if !g.Until.IsZero() {
		text += " until " + g.Until.UTC().Format(layout)
	}
	if g.Holder != "" {
		return text + ": missing on this member, but ask member " + strings.TrimSuffix(g.Holder+" at "+g.HolderAddr, " at ")
	}
	switch g.Reason {
	case GapDisabled:
		return text + ": before the start of the history"
	case GapExpired:
		return text + ": removed by the limit for age or size"
	case GapLost:
		if g.From > g.To {
			return text + ": the cluster was recovered without the members that may have made them"
		}
		return text + ": skipped by the recovery of the cluster, because the lost members may have used them"
	}
	return text + ": missing on this member"
}

// GapReason is the cause of a [HistoryGap].
type GapReason uint8

// The causes of gaps.
const (
	// GapDisabled: the history was not being recorded yet. The revisions are older than
	// [HistoryStatus.Start].
	GapDisabled GapReason = iota + 1
	// GapExpired: the history records were deleted because the history exceeded its maximum age or
	// size.
	GapExpired
	// GapMissing: the member lacks the history records because it was absent, its disk was full or
	// too slow, or a file was damaged. The member copies these records if another member has them.
	GapMissing
	// GapLost means that the cluster skipped these revision numbers when it was recovered from a
	// single member. In the recovered cluster, no key changes at these revisions. Any changes that
	// the lost members made at them are gone.
	GapLost
)

// String returns disabled, expired, missing or lost.
func (r GapReason) String() string {
	return [...]string{"", "disabled", "expired", "missing", "lost"}[min(r, GapLost)]
}

// PastRange is a request to read keys at a past revision, even if that revision has been compacted.
type PastRange struct {
	// Key and End select the keys, see [Range].
	Key, End []byte
	// Revision is the revision to read; 0 means the latest.
	Revision Revision
	// Limit is the maximum number of keys per page, including those in [PastRangeResult.Unknown];
	// see [DefaultHistoryLimit]. Prefer large pages for a compacted revision, because the member
	// reads the history from disk again for each page.
	Limit int
	// KeysOnly omits the values from the result. A key then appears in [PastRangeResult.KVs] even
	// if the history lacks its value because of [HistorySettings.Exclude] or [History.Purge].
	KeysOnly bool
	Level    ReadLevel
	// Reserve lets the caller limit the memory of the result, like [Range.Reserve]. While the
	// result grows, the store calls Reserve with its total size in bytes.
	Reserve func(bytes int64) error
}

// PastRangeResult is one page of the result of a [PastRange].
type PastRangeResult struct {
	Header
	// KVs contains the keys that existed at the requested revision, in key order. Each listed value
	// is correct, even if the history has gaps.
	KVs []KeyValue
	// Unknown contains the keys whose state at the revision cannot be determined, in key order.
	Unknown []UnknownKey
	// Gaps lists the missing parts of the history that can make this result incomplete, newest
	// first. All are after the requested revision.
	//
	// A key that was deleted during a gap may appear in neither KVs nor Unknown. A gap that is
	// limited to [SeriesBusy] can hide only keys with a lease or TTL, and keys under
	// [ReservedPrefix].
	Gaps []HistoryGap
	// Next is the [PastRange.Key] for the next page, or nil on the last page. A page can be empty
	// although more follow.
	Next []byte
}

// UnknownKey is a key whose value at a past revision is unknown. If the reason is [ValueInGap], it
// is also unknown whether the key existed.
type UnknownKey struct {
	Key    []byte
	Reason Omission
}
