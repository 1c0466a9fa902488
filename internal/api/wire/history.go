package wire

import (
	"net/http"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

const (
	number      = "type: integer, minimum: 0"
	timeFormats = "A duration before now, as in 90s or 1d, or a time with its zone, as in 2026-01-31T12:00:00Z."
)

var (
	keyParams = []Param{
		{Name: "key", Description: "One key, or the first key of a range."},
		{Name: "end", Description: "With key: the end of the range, which is not included; %00 means no end."},
		{Name: "prefix", Description: "All keys that start with this text."},
	}
	stateParams = []Param{
		{Name: "rev", Schema: number, Description: "The revision of the old state."},
		{Name: "at", Description: "The time of the old state. " + timeFormats},
	}
	keyPageParams = []Param{
		{Name: "limit", Schema: number, Description: "The maximum number of keys; default 100, at most 10,000."},
		{Name: "start", Description: "The field next of the previous page."},
	}
	recordParams = slices.Concat(keyParams, []Param{
		{Name: "since", Description: "Only records from this time on. " + timeFormats},
		{Name: "until", Description: "Only records up to this time."},
		{Name: "min-rev", Schema: number, Description: "Only records from this revision on."},
		{Name: "max-rev", Schema: number, Description: "Only records up to this revision."},
		{Name: "rev", Description: "Only these revisions, separated by commas."},
		{Name: "author", Description: "Only records with this user, token name or stated name."},
		{Name: "own", Schema: Flag, Description: "Only records with the user of this request and its header Concord-Author."},
		{Name: "series", Description: "Parts of the journal: main, busy or admin, separated by commas; default: all."},
		{Name: "hide-routine", Schema: Flag, Description: "Omit and count the traffic of locks, queues and services, and renewals of a TTL."},
		{Name: "only-deletions", Schema: Flag, Description: "Only changes that have deleted a key."},
		{Name: "no-values", Schema: Flag, Description: "Omit the values."},
		{Name: "no-changes", Schema: Flag, Description: "Omit the keys and the values."},
		{Name: "limit", Schema: number, Description: "The maximum number of records; default 100, at most 10,000."},
		{Name: "continue", Description: "The field continue of the previous page."},
		Consistency(),
	})
)

// The endpoints for the history of keys.
var (
	GetHistory = Endpoint[None, HistoryPage]{
		Method: http.MethodGet, Path: "/v1/history", Params: recordParams,
		Summary: "List the changes of keys with time and author, newest first.",
		Description: `Without key and prefix, the list contains all keys that the caller may read. A page can be
empty although more follow.`,
	}
	GetAudit = Endpoint[None, HistoryPage]{
		Method: http.MethodGet, Path: "/v1/audit", Right: kv.ManageAuth, Params: recordParams,
		Summary: "List the changes of keys, users, roles, tokens, members and settings, without values.",
	}
	GetHistoryRevision = Endpoint[None, Revision]{
		Method: http.MethodGet, Path: "/v1/history/revision",
		Summary: "Get the revision that was current at a time, according to the history.",
		Params:  []Param{{Name: "at", Required: true, Description: timeFormats}},
	}
	GetHistoryState = Endpoint[None, PastKeys]{
		Method: http.MethodGet, Path: "/v1/history/state",
		Summary:     "Get keys as they were at a revision or time.",
		Description: "Unlike GET /v1/keys, this route also succeeds if the state of some keys is unknown.",
		Params: slices.Concat(keyParams, stateParams, keyPageParams,
			[]Param{{Name: "keys-only", Schema: Flag, Description: "Omit the values."}, Consistency()}),
	}
	GetDiff = Endpoint[None, Difference]{
		Method: http.MethodGet, Path: "/v1/history/diff",
		Summary: "Compare the keys at a revision or time with the current keys, or with a later state.",
		Params: slices.Concat(keyParams, stateParams, keyPageParams, []Param{
			{Name: "to-rev", Schema: number, Description: "The revision of the new state; default: the latest."},
			{Name: "to-at", Description: "The time of the new state."},
		}),
	}
	GetBlame = Endpoint[None, Blame]{
		Method: http.MethodGet, Path: "/v1/history/blame", Params: slices.Concat(keyParams, keyPageParams),
		Summary: "Get the time and the author of the last change of each current key.",
	}
	Undo = Endpoint[UndoRequest, UndoResult]{
		Method: http.MethodPost, Path: "/v1/history/undo",
		Summary: "Revert revisions, restore an earlier state of keys, or revert the caller's last change.",
		Description: `The caller needs the permission to read and write the keys. To show a preview, send the request
with dry_run. Then send the field request of the response: it fails if the keys have changed since the preview.

An undo above the limits of a transaction uses several. After an error, repeat the request with the same revisions
or rev, and without base.`,
		Example: `{"prefix": "app/", "at": "2026-01-31T12:00:00Z", "dry_run": true}`,
	}
	Purge = Endpoint[KeySelection, Purged]{
		Method: http.MethodPost, Path: "/v1/history/purge", Right: kv.ManageCluster,
		Summary: "Remove the old values of keys from the journals of all members.",
		Description: `Copies remain in backups, in snapshots and the Raft log until these are replaced, and in memory
until the next compaction. If the history contains no change of the keys, the status is 404.`,
		Example: `{"key": "app/password"}`,
	}
	GetHistoryStatus = Endpoint[None, HistoryStatus]{
		Method: http.MethodGet, Path: "/v1/cluster/history",
		Summary: "Get the settings of the history, and the state of the journal of this member.",
	}
	ChangeHistory = Endpoint[HistoryChange, HistoryStatus]{
		Method: http.MethodPut, Path: "/v1/cluster/history", Right: kv.ManageCluster,
		Summary:     "Change the settings of the history. Missing fields keep their value.",
		Description: "After the history was enabled, members cannot return to a version without it. Disabling deletes the journals.",
	}
	GetLimits = Endpoint[None, Limits]{
		Method: http.MethodGet, Path: "/v1/limits",
		Summary: "Get the limits of this member for one request.",
	}
)

// Limits is [kv.Limits] in JSON.
type Limits struct {
	KeyBytes     int   `json:"key_bytes" doc:"The maximum length of a key."`
	RequestBytes int64 `json:"request_bytes" doc:"The maximum size of all keys and values of a request."`
	Ops          int   `json:"ops" doc:"The maximum number of conditions, and of operations, in a transaction."`
	Depth        int   `json:"depth" doc:"The maximum depth of nested transactions."`
}

var allSeries = []kv.Series{kv.SeriesMain, kv.SeriesBusy, kv.SeriesAdmin}

// SeriesNames returns a comma-separated list that names each kind of history record in set; see
// [kv.Series].
func SeriesNames(set kv.Series) string {
	var names []string
	for _, s := range allSeries {
		if set&s != 0 {
			names = append(names, s.String())
		}
	}
	return strings.Join(names, ",")
}

// ParseSeries is the inverse of [SeriesNames].
func ParseSeries(names string) (set kv.Series, ok bool) {
	for name := range strings.SplitSeq(names, ",") {
		s := named(name, allSeries...)
		if s == 0 && name != "" {
			return 0, false
		}
		set |= s
	}
	return set, true
}

// named returns the element of values whose method String returns name, or the zero value if there
// is none.
func named[T interface{ String() string }](name string, values ...T) (zero T) {
	for _, v := range values {
		if v.String() == name {
			return v
		}
	}
	return zero
}

// convertAll converts each element. The result is never nil, so that it is an array in JSON.
func convertAll[A, B any](all []A, convert func(*A) B) []B {
	out := make([]B, len(all))
	for i := range all {
		out[i] = convert(&all[i])
	}
	return out
}
