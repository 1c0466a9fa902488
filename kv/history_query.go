package kv

import (
	"fmt"
	"strings"
	"time"
)

// Series is a class of records. Each series has its own share of the journal, so that the records of one series cannot displace
// those of another. A query can combine several with |.
//
// The revisions that change only prefixes with a [Quota] have separate shares: 3/16 of the journal for SeriesMain, and 1/16 for
// SeriesBusy. When the first quota is set, the ordinary share of SeriesBusy shrinks by these 4/16.
type Series uint8

// The series.
const (
	// SeriesMain contains the history records of all key changes that are not in [SeriesBusy], the series for frequent, automatic writes.
	// It may use half of the disk space for the history.
	SeriesMain Series = 1 << iota
	// SeriesBusy contains the revisions that are typical for frequent, automatic writes. Each change of such a revision is one
	// of these:
	//   - a change of a key below [ReservedPrefix]
	//   - a change of a key that has a lease or TTL both before and after the change (if it exists)
	//   - a put with a version above 1,000
	//
	// The series has 7/16 of the journal. It can also contain changes by people, so use [HistoryQuery.HideRoutine] instead of a
	// series to omit lock traffic.
	SeriesBusy
	// SeriesAdmin contains the history records of the changes of users, roles, tokens, members and settings. It may use 1/16 of the disk
	// space for the history.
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

// Limits of a page of [History.Records] and [History.RangeAt].
const (
	// DefaultHistoryLimit applies to a request whose Limit is 0. A Limit above MaxHistoryLimit is reduced to MaxHistoryLimit.
	DefaultHistoryLimit = 100
	MaxHistoryLimit     = 10_000
	// HistoryPageBytes limits the size of one page of history results. A page ends when its keys, values and messages have reached this
	// size.
	HistoryPageBytes = 4 << 20
)

// HistoryQuery selects records of the history. A record must satisfy all conditions. The zero value selects all changes of the keys that
// the caller may read.
type HistoryQuery struct {
	// Key and End select the keys, see [Range]. The caller needs the read permission for the whole range.
	// An empty Key selects all keys that the caller may read. A record contains only the changes of the
	// selected keys, and is omitted if there are none. A query for one key uses an index; others read the journal.
	Key, End []byte
	// Audit makes the query independent of the permissions for keys, and needs the right [ManageAuth] instead. It implies
	// NoValues. A query returns records of [SeriesAdmin] only if Key is empty and one of these is true: Audit is set, or Own is
	// set and Series includes SeriesAdmin.
	Audit bool
	// Series selects the series; 0 means all.
	Series Series

	// MinRevision and MaxRevision are inclusive bounds; 0 means no bound.
	MinRevision, MaxRevision Revision
	// Revisions, if not empty, selects only these revisions, for example the ModRevision of several keys.
	// The order does not matter. At most [MaxHistoryLimit] are allowed.
	Revisions []Revision
	// Since and Until are inclusive bounds for the time; zero means no bound.
	Since, Until time.Time

	// Author selects records by their author. It must equal the user, the token name (with or without "token:"), the [Author.Name], or the
	// part of that name before an "@". The values "cluster" and "embedded" also select the records with that [Author.Interface]. Callers
	// with the right [ManageAuth] can also pass an IP address.
	Author string
	// Own selects the caller's own records: those with the same user and the same [Author.Name] as the context of the query (see
	// [WithCaller] and [WithAuthor]). If the user and the name are empty, the IP address must be the same. With NoChanges, Own also selects
	// records of keys that the caller may not read, without their messages. Own omits the records of an earlier user or token with the same
	// name.
	Own bool
	// HideRoutine omits the changes that programs make to keys with a [KeyClass], and puts that only renew a TTL or lease with
	// the same value. It retains changes with a message, and those that people make, such as deleted jobs. See [HistoryPage.Hidden].
	HideRoutine bool
	// OnlyDeletions selects the changes that have deleted a key.
	OnlyDeletions bool

	// NoValues omits the values. NoChanges omits [HistoryRecord.Changes] completely.
	NoValues, NoChanges bool
	// Limit is the maximum number of records in the page; see [DefaultHistoryLimit].
	Limit int
	// Continue is the [HistoryPage.Continue] of the previous page of the same query, from any member.
	Continue string

	Level ReadLevel
	// Reserve limits the memory for results, like [Range.Reserve]. It is called with the total size so far.
	Reserve func(bytes int64) error
}

// HistoryPage is a part of the result of a [HistoryQuery].
type HistoryPage struct {
	Header
	// Records contains the records, newest first.
	Records []HistoryRecord
	// Gaps contains the ranges of missing history records that the query has reached on this page, newest first. The missing records may or
	// may not have matched the query. Two pages can list the same gap.
	Gaps []HistoryGap
	// Continue is the value of [HistoryQuery.Continue] that requests the next page. It is empty on the last page. A member limits the work
	// for one page, so a page can have few or no records although more follow. The last page can be empty.
	Continue string
	// Hidden is the number of changes of keys that [HistoryQuery.HideRoutine] has omitted on this page.
	Hidden int
	// Restricted is true if the query asks for all keys (its Key is empty), but the caller may read only some of them.
	Restricted bool
}

// HistoryRecord describes one revision or one administrative change.
type HistoryRecord struct {
	Series Series
	// Revision is the revision of the changes. For [SeriesAdmin], it is the revision that the store had when the administrative change was
	// made.
	Revision Revision
	// Time is the wall-clock time of the leader, in milliseconds and UTC. Revisions define the order: the time
	// decreases if the leader's clock was set back by more than a minute.
	Time   time.Time
	Author Author

	// Changes contains one change per selected key, in the order of the transaction.
	Changes []KeyChange
	// Total is the number of keys that the revision has changed, including those that were not selected or that
	// the caller may not read.
	Total int
	// Partial is true if the page ended within this record: after [MaxHistoryLimit] changes or [HistoryPageBytes].
	// The next page then starts with a record of the same revision, which contains further changes.
	Partial bool

	// Admin describes the administrative change if the record belongs to [SeriesAdmin]. Otherwise it is nil.
	Admin *AdminChange
}

// KeyChange is the change of one key in one revision.
type KeyChange struct {
	Key []byte
	// Prev is the key before the revision, or nil if it did not exist. New is the key after the revision, or nil
	// if it was deleted. Their values are nil if Omitted is not 0, or if the query has excluded values.
	Prev, New *KeyValue
	// PrevSize and NewSize are the lengths of the values in bytes, also with NoValues. They are 0 if Omitted is not 0.
	PrevSize, NewSize int
	// Omitted is the reason why the history does not contain the values of this change. It is 0 if the history contains them.
	Omitted Omission
	// TTL is the time to live with which New was written, or 0 if New has no TTL.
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
	// ValueExcluded: the key had a prefix of [HistorySettings.Exclude].
	ValueExcluded Omission = iota + 1
	// ValuePurged: [History.Purge] has removed the value.
	ValuePurged
	// ValueInGap: the key was changed, or may have been changed, in a [HistoryGap].
	ValueInGap
	// ValueTooLarge: the values of the revision did not fit into the disk space that the history reserves for records of their [Series].
	ValueTooLarge
)

// String returns excluded, purged, gap or too_large, and "" for 0.
func (o Omission) String() string {
	return [...]string{"", "excluded", "purged", "gap", "too_large"}[min(o, ValueTooLarge)]
}

// AdminChange is a successful change of users, roles, tokens, members or settings. It never contains a
// password, a token or a hash of one.
type AdminChange struct {
	// Index is the log entry that contains the change.
	Index Index
	// Action is an object and a verb, such as "user add", "role grant", "token revoke", "member remove",
	// "settings change", "history purge" or "keys compact". Later versions can add actions.
	Action string
	// Target is the name of the user, role, token or member, or the purged keys. It can be empty.
	Target string
	// Details describes the change for people. It can be empty.
	Details string
}

// HistoryGap is a range of revisions whose records are missing from the history of a member.
type HistoryGap struct {
	// Series is the class of history records that is missing; the other classes are not affected. It is 0 for [GapDisabled] and [GapLost],
	// which affect all records.
	Series Series
	// From and To are inclusive bounds for the revisions of the missing records. If a recovery of the cluster has lost changes
	// without skipping any revisions, From is To+1. The lost changes then came after the revision To, and have no revisions in
	// this cluster.
	From, To Revision
	// Since and Until are bounds for the times of the missing records. Since is zero if it is unknown.
	Since, Until time.Time
	Reason       GapReason
	// Holder is the name of another member that has some of the missing history records that match the query. HolderAddr is the client
	// address of that member. Both are empty if no such member has responded.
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
	// GapDisabled: the revisions are from before [HistoryStatus.Start], at which the recording of the history began.
	GapDisabled GapReason = iota + 1
	// GapExpired: the history records were deleted because the history exceeded its maximum age or size.
	GapExpired
	// GapMissing: the member lacks the history records because it was absent, its disk was full or too slow, or a file was damaged. The
	// member copies these records if another member has them.
	GapMissing
	// GapLost: the cluster was recovered from the data of a single member, and has skipped the revisions of the gap. The keys at the
	// revision [HistoryGap.To] are those of the revision before [HistoryGap.From]. The lost members may have made other changes at the
	// skipped revisions.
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
	// Limit is the maximum number of keys in the page, including those in [PastRangeResult.Unknown]; see [DefaultHistoryLimit]. Each page
	// of a compacted revision reads the journal again, so large pages are faster.
	Limit int
	// KeysOnly omits the values from the result. A key is then returned normally even if the history lacks its value because of
	// [HistorySettings.Exclude] or [History.Purge]. Without KeysOnly, such a key is listed in [PastRangeResult.Unknown].
	KeysOnly bool
	Level    ReadLevel
	// Reserve limits the memory for results, like [Range.Reserve]. It is called with the total size so far.
	Reserve func(bytes int64) error
}

// PastRangeResult is one page of the result of a [PastRange].
type PastRangeResult struct {
	Header
	// KVs contains the keys that existed at the revision, in key order. Each is exact, even if there are gaps.
	KVs []KeyValue
	// Unknown contains the keys whose state at the revision cannot be determined, in key order.
	Unknown []UnknownKey
	// Gaps contains the ranges of missing history records that follow the requested revision and can affect the result, newest first. A key
	// that was deleted in such a gap can be absent from both KVs and Unknown. In a gap of [SeriesBusy], this can only be a key with a lease
	// or TTL, or one below [ReservedPrefix].
	Gaps []HistoryGap
	// Next is the [PastRange.Key] for the next page, or nil on the last page. A page can be empty although more follow.
	Next []byte
}

// UnknownKey is a key whose value at a past revision is unknown. If the reason is [ValueInGap], it is also unknown whether the key existed.
type UnknownKey struct {
	Key    []byte
	Reason Omission
}
