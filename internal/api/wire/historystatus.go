package wire

import (
	"time"

	"github.com/concord-kv/concord/kv"
)

// HistoryStatus is [kv.HistoryStatus] in JSON.
type HistoryStatus struct {
	Enabled      bool         `json:"enabled"`
	MaxAgeMillis int64        `json:"max_age_ms" doc:"The time for which records are retained."`
	MaxBytes     int64        `json:"max_bytes" doc:"The maximum size of the journal on each member."`
	Exclude      []KeyName    `json:"exclude" doc:"The prefixes of the keys whose values are never recorded, as far as they concern the caller."`
	Start        kv.Revision  `json:"start" doc:"The revision at which the history was enabled."`
	Started      time.Time    `json:"started,omitzero"`
	Oldest       time.Time    `json:"oldest,omitzero" doc:"The time of the oldest change on this member, in the series main."`
	Gaps         []HistoryGap `json:"gaps"`
	Journal      Journal      `json:"journal"`
	Revision     kv.Revision  `json:"revision"`
}

// Journal is [kv.JournalStats] in JSON.
type Journal struct {
	Bytes   int64  `json:"bytes" doc:"The size of the journal on this member."`
	Limit   int64  `json:"limit" doc:"The maximum size on this member."`
	Records int64  `json:"records"`
	Missing int64  `json:"missing" doc:"The number of records that this member lacks."`
	Waiting int64  `json:"waiting" doc:"The number of records that wait to be written."`
	Copied  uint64 `json:"copied" doc:"The number of records that were copied from other members."`
	Errors  uint64 `json:"errors" doc:"The number of failed writes and damaged files."`
}

// FromHistoryStatus converts a status.
func FromHistoryStatus(s *kv.HistoryStatus) HistoryStatus {
	j := &s.Journal
	return HistoryStatus{
		Enabled: s.Enabled, MaxAgeMillis: s.MaxAge.Milliseconds(), MaxBytes: s.MaxBytes, Exclude: fromPrefixes(s.Exclude),
		Start: s.Start, Started: s.Started, Oldest: s.Oldest, Gaps: FromGaps(s.Gaps), Revision: s.Revision,
		Journal: Journal{j.Bytes, j.Limit, j.Records, j.Missing, j.Waiting, j.Copied, j.Errors},
	}
}

// ToHistoryStatus is the inverse of [FromHistoryStatus].
func ToHistoryStatus(s *HistoryStatus) kv.HistoryStatus {
	j := &s.Journal
	return kv.HistoryStatus{
		Header: kv.Header{Revision: s.Revision},
		HistorySettings: kv.HistorySettings{
			Enabled: s.Enabled, MaxAge: duration(s.MaxAgeMillis), MaxBytes: s.MaxBytes, Exclude: toPrefixes(s.Exclude),
		},
		Start: s.Start, Started: s.Started, Oldest: s.Oldest, Gaps: convertAll(s.Gaps, (*HistoryGap).toGap),
		Journal: kv.JournalStats{
			Enabled: s.Enabled, Bytes: j.Bytes, Limit: j.Limit, Records: j.Records, Missing: j.Missing, Waiting: j.Waiting,
			Copied: j.Copied, Errors: j.Errors,
		},
	}
}

func fromPrefixes(all []string) []KeyName {
	return convertAll(all, func(prefix *string) KeyName { return keyName([]byte(*prefix)) })
}

func toPrefixes(all []KeyName) []string {
	return convertAll(all, func(prefix *KeyName) string { return string(prefix.bytes()) })
}

// HistoryChange is [kv.HistoryChange] in JSON.
type HistoryChange struct {
	_             struct{}  `schema:"additionalProperties: false"`
	Enabled       *bool     `json:"enabled,omitempty"`
	MaxAgeMillis  *int64    `json:"max_age_ms,omitempty"`
	MaxBytes      *int64    `json:"max_bytes,omitempty"`
	AddExclude    []KeyName `json:"add_exclude,omitempty" doc:"Prefixes whose values are not recorded from now on."`
	RemoveExclude []KeyName `json:"remove_exclude,omitempty"`
}

// FromHistoryChange converts a change.
func FromHistoryChange(c *kv.HistoryChange) HistoryChange {
	return HistoryChange{
		Enabled: c.Enabled, MaxAgeMillis: OptionalMillis(c.MaxAge), MaxBytes: c.MaxBytes,
		AddExclude: fromPrefixes(c.AddExclude), RemoveExclude: fromPrefixes(c.RemoveExclude),
	}
}

// ToHistoryChange is the inverse of [FromHistoryChange].
func ToHistoryChange(c *HistoryChange) (kv.HistoryChange, error) {
	out := kv.HistoryChange{
		Enabled: c.Enabled, MaxBytes: c.MaxBytes, AddExclude: toPrefixes(c.AddExclude), RemoveExclude: toPrefixes(c.RemoveExclude),
	}
	if c.MaxAgeMillis != nil {
		out.MaxAge = new(duration(*c.MaxAgeMillis))
	}
	return out, CheckMillis("max_age_ms", c.MaxAgeMillis)
}

// Purged is [kv.PurgeResult] in JSON.
type Purged struct {
	Revision  kv.Revision `json:"revision" doc:"The values were removed from the records up to this revision."`
	Compacted kv.Revision `json:"compacted" doc:"The oldest revision in memory. Values from this revision on are readable until a compaction."`
	Pending   []Member    `json:"pending" doc:"The members that have not rewritten their files yet. They do so as soon as they can."`
}

// FromPurged converts a result.
func FromPurged(r *kv.PurgeResult) Purged {
	return Purged{r.Revision, r.Compacted, append([]Member{}, FromMembers(r.Pending).Members...)}
}

// ToPurged is the inverse of [FromPurged].
func ToPurged(p *Purged) kv.PurgeResult {
	return kv.PurgeResult{Header: kv.Header{Revision: p.Revision}, Compacted: p.Compacted, Pending: convertAll(p.Pending, ToMember)}
}
